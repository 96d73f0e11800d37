"""bootstrap.py PACKAGE PREFIX: installs a package from conda-forge on a host without a conda client."""

import asyncio
import os
import sys

import rattler


async def install(package: str, prefix: str) -> None:
    host = rattler.VirtualPackage.detect()
    records = await rattler.solve(["conda-forge"], [package], virtual_packages=host)
    await rattler.install(records, prefix, show_progress=False)


asyncio.run(install(*sys.argv[1:]))
# The library's threads are still running, and must not call into an interpreter that is shutting down.
os._exit(0)
