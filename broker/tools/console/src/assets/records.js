// The pages that search and follow records. The node renders each step; this script requests the next step and collects the rows.
(() => {
  const MATCHES_PER_RUN = 200;
  const MAX_SEARCH_ROWS = 2000;
  const MAX_STALLED_STEPS = 5;
  const MAX_TAIL_ROWS = 200;
  const MAX_PROBLEMS = 20;
  const TAIL_EVERY_MS = 1000;
  const KEEP_FILE_MS = 60_000;
  const byId = (id) => document.getElementById(id);
  const rowsOf = (page) => [...page.querySelectorAll("#records tbody > tr")];
  const parse = async (answer) => new DOMParser().parseFromString(await answer.text(), "text/html");
  const errorOf = (page) => new Error((page.querySelector("main .notice p") ?? page.body).textContent.trim().slice(0, 300));

  async function request(address, signal) {
    const answer = await fetch(address, { headers: { "X-Refresh": "1" }, signal });
    // The session has expired; the node redirects to the sign-in page.
    if (answer.status === 401) location.reload();
    return answer;
  }

  async function load(address, part, signal) {
    const page = await parse(await request(address, signal));
    if (!page.getElementById(part)) throw errorOf(page);
    return page;
  }

  function addProblems(list, page) {
    for (const item of [...page.getElementById(list.id).children]) {
      const known = [...list.children].some((other) => other.textContent === item.textContent);
      if (!known && list.children.length < MAX_PROBLEMS) list.append(item);
    }
  }

  function search() {
    const [resume, stop, note, state] = ["continue", "stop", "note", "state"].map((name) => byId(`search-${name}`));
    const body = document.querySelector("#records tbody");
    let controller;

    // Shows one step, and returns whether the search has advanced.
    async function step() {
      const page = await load(resume.href, "search", controller.signal);
      const [fresh, before] = [page.getElementById("search-state"), resume.href];
      body.append(...rowsOf(page));
      byId("records").hidden = body.rows.length === 0;
      byId("search").className = page.getElementById("search").className;
      addProblems(byId("search-problems"), page);
      state.replaceChildren(...fresh.childNodes);
      state.toggleAttribute("data-at-limit", fresh.hasAttribute("data-at-limit"));
      if (fresh.dataset.next) resume.href = fresh.dataset.next;
      else byId("search-controls").hidden = true;
      return resume.href !== before;
    }

    // Takes steps until the search must pause, and returns the reason.
    async function steps(rowLimit) {
      for (let stalled = 0; stalled < MAX_STALLED_STEPS;) {
        stalled = (await step()) ? 0 : stalled + 1;
        if (byId("search-controls").hidden || state.hasAttribute("data-at-limit")) return "";
        if (body.rows.length >= rowLimit) return `Paused after ${body.rows.length} matches.`;
      }
      return "Paused because the brokers returned no records.";
    }

    function setRunning(running) {
      const hadFocus = [resume, stop].includes(document.activeElement);
      [resume.hidden, stop.hidden] = [running, !running];
      if (hadFocus) (running ? stop : resume).focus();
    }

    async function run(rowLimit) {
      controller = new AbortController();
      setRunning(true);
      note.textContent = "Searching…";
      try {
        note.textContent = await steps(rowLimit);
      } catch (error) {
        note.textContent = controller.signal.aborted ? "Stopped." : `The search was interrupted: ${error.message}`;
      }
      setRunning(false);
    }

    stop.addEventListener("click", () => controller.abort());
    resume.addEventListener("click", (event) => {
      // A full page continues on a new one.
      if (body.rows.length >= MAX_SEARCH_ROWS) return;
      event.preventDefault();
      run(body.rows.length + MATCHES_PER_RUN);
    });
    if (!state.hasAttribute("data-at-limit")) run(MATCHES_PER_RUN);
  }

  function tail() {
    const [pause, state] = [byId("tail-pause"), byId("tail-state")];
    const body = document.querySelector("#records tbody");
    let { next } = byId("tail").dataset;
    let [skipped, undecoded] = ["skipped", "undecoded"].map((name) => Number(byId("tail").dataset[name]));
    const isPaused = () => pause.getAttribute("aria-pressed") === "true";
    const report = (text) => {
      if (state.textContent !== text) state.textContent = text;
    };
    const following = () => report(`Following new records. The newest ${MAX_TAIL_ROWS} are kept.`);

    function setPaused(paused) {
      pause.setAttribute("aria-pressed", String(paused));
      if (paused) report("Paused.");
      else following();
    }

    async function update() {
      const page = await load(next, "tail");
      // The position stays, so these records are fetched again after the pause.
      if (isPaused()) return;
      const fresh = page.getElementById("tail").dataset;
      next = fresh.next;
      skipped += Number(fresh.skipped);
      undecoded += Number(fresh.undecoded);
      if (skipped > 0) byId("tail-skipped").textContent = `Skipped ${skipped.toLocaleString()} records to keep up.`;
      if (undecoded > 0) byId("tail-undecoded").textContent = `${undecoded.toLocaleString()} records could not be decoded for the filter.`;
      addProblems(byId("tail-problems"), page);
      body.prepend(...rowsOf(page));
      while (body.rows.length > MAX_TAIL_ROWS) body.lastElementChild.remove();
      byId("records").hidden = body.rows.length === 0;
      following();
    }

    async function poll() {
      try {
        if (!isPaused() && !document.hidden) await update();
      } catch (error) {
        report(`Retrying after an error: ${error.message}`);
      }
      setTimeout(poll, TAIL_EVERY_MS);
    }

    [byId("tail-next").hidden, pause.hidden] = [true, false];
    pause.addEventListener("click", () => setPaused(!isPaused()));
    // A record that the user opens must not move away.
    body.addEventListener("toggle", (event) => event.target.open && setPaused(true), true);
    following();
    setTimeout(poll, TAIL_EVERY_MS);
  }

  // Requests the page's records in batches, and saves a file only if all batches arrive.
  async function download(event) {
    event.preventDefault();
    const [form, button, state] = [event.target, event.submitter, byId("download-state")];
    const query = new URLSearchParams(new FormData(form));
    if (button.name) query.set(button.name, button.value);
    const records = query.getAll("record").sort(new Intl.Collator("en", { numeric: true }).compare);
    const rest = byId("search")?.matches(":not(.good)") ? " The search was incomplete, so more records may match." : "";
    const parts = [];
    button.disabled = true;
    try {
      for (let done = 0, size = Number(form.dataset.batch); done < records.length;) {
        state.textContent = `Read ${done} of ${records.length} records…`;
        const batch = records.slice(done, done + size);
        query.delete("record");
        for (const record of batch) query.append("record", record);
        const answer = await request(`${form.action}?${query}`);
        if (answer.headers.has("Content-Disposition")) {
          parts.push(await answer.blob());
          done += batch.length;
        } else if (answer.status === 413 && batch.length > 1) size = Math.ceil(batch.length / 2);
        else throw errorOf(await parse(answer));
      }
      const href = URL.createObjectURL(new Blob(parts, { type: parts[0].type }));
      Object.assign(document.createElement("a"), { href, download: `${query.get("name")}.jsonl` }).click();
      setTimeout(() => URL.revokeObjectURL(href), KEEP_FILE_MS);
      state.textContent = `Downloaded ${records.length} ${records.length === 1 ? "record" : "records"}.${rest}`;
    } catch (error) {
      state.textContent = `Nothing was downloaded. ${error.message}`;
    }
    button.disabled = false;
  }

  byId("download")?.addEventListener("submit", download);
  if (byId("search-controls")) search();
  if (byId("tail")) tail();
})();
