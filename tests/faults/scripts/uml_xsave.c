// A library that is preloaded into User Mode Linux, so that it also runs on processors with Intel AMX.
//
// User Mode Linux 6.1 keeps the first 2 696 bytes of a process's XSAVE area, which end after the registers of
// AVX-512. The host's kernel accepts only a whole area, which is larger with AMX. The guest would therefore
// panic with "ptrace set fp regs failed, errno = 14". This library pads the area with zeros. No state is lost,
// because a process in the guest cannot obtain the permission to use AMX.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <elf.h>
#include <stdarg.h>
#include <stdint.h>
#include <string.h>
#include <sys/ptrace.h>
#include <sys/types.h>
#include <sys/uio.h>

static long (*host_ptrace)(enum __ptrace_request, ...);

// The guest's kernel has small stacks, and a single thread that calls ptrace.
static char padded[64 * 1024];
static size_t host_size;

__attribute__((constructor)) static void find_host_ptrace(void) {
    host_ptrace = dlsym(RTLD_NEXT, "ptrace");
}

static long set_xsave_area(pid_t process, const struct iovec *area) {
    if (host_size == 0) {
        // The host's kernel shortens the vector to the size of its area.
        struct iovec whole = {padded, sizeof padded};
        if (host_ptrace(PTRACE_GETREGSET, process, (void *)NT_X86_XSTATE, &whole) != 0) {
            return -1;
        }
        host_size = whole.iov_len;
        memset(padded, 0, sizeof padded);
    }
    if (area->iov_len >= host_size) {
        return host_ptrace(PTRACE_SETREGSET, process, (void *)NT_X86_XSTATE, area);
    }
    memcpy(padded, area->iov_base, area->iov_len);
    struct iovec whole = {padded, host_size};
    return host_ptrace(PTRACE_SETREGSET, process, (void *)NT_X86_XSTATE, &whole);
}

long ptrace(enum __ptrace_request request, ...) {
    va_list arguments;
    va_start(arguments, request);
    pid_t process = va_arg(arguments, pid_t);
    void *address = va_arg(arguments, void *);
    void *data = va_arg(arguments, void *);
    va_end(arguments);

    if (request == PTRACE_SETREGSET && (uintptr_t)address == NT_X86_XSTATE) {
        return set_xsave_area(process, data);
    }
    return host_ptrace(request, process, address, data);
}
