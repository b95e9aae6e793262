// The pages work without this script. It keeps them current, follows output, copies commands and adds shortcuts.

const main = document.getElementById("main");
const told = document.getElementById("told");
const outdated = document.getElementById("outdated");
document.documentElement.classList.add("scripted");

// Live pages: the server says that something has changed, and the page loads itself again.

const RETRY_MS = 2000;
const ANSWER_TIMEOUT_MS = 20_000;
/** The server sends a message at least every 5 s, unless it hangs. */
const SILENCE_MS = 45_000;
/** A costly page waits this many times as long as it took to load, so that it does not keep the server busy. */
const COSTLY_PAUSES = 5;

/** Changes an element into another one. Unchanged parts stay, with their focus, selection and scroll position. */
function become(old, next) {
  if (old.nodeType !== next.nodeType || old.nodeName !== next.nodeName || old.id !== next.id) {
    old.replaceWith(next);
    return;
  }
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== next.data) old.data = next.data;
    return;
  }
  if (old.hasAttribute("data-keep")) {
    if (output?.section === old) output.offer(next);
    return;
  }
  for (const { name } of [...old.attributes]) {
    // People open and close these themselves.
    if (!next.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) !== value && name !== "open") old.setAttribute(name, value);
  }
  const byId = new Map([...old.children].filter((child) => child.id).map((child) => [child.id, child]));
  let place = old.firstChild;
  for (const child of [...next.childNodes]) {
    const known = child.id && byId.get(child.id);
    if (known && known !== place) {
      old.insertBefore(known, place);
      place = known;
    }
    const isNew = !place || (child.id && !known) || (place.id && place.id !== child.id);
    if (isNew) {
      old.insertBefore(child, place);
    } else {
      const after = place.nextSibling;
      become(place, child);
      place = after;
    }
  }
  while (place) {
    const after = place.nextSibling;
    place.remove();
    place = after;
  }
}

async function refresh() {
  const response = await fetch(location.href, {
    headers: { accept: "text/html" },
    signal: AbortSignal.timeout(ANSWER_TIMEOUT_MS),
  });
  if (response.status === 401) {
    location.reload();
    return;
  }
  if (!response.ok) throw new Error(`status ${response.status}`);
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  const next = page.getElementById("main");
  if (!next) return;
  const before = document.title;
  document.title = page.title;
  become(main, next);
  showTimes();
  showOutput();
  // The title has the state of a job or a task.
  if (page.title !== before) told.textContent = page.title;
}

let listening = null;
let isRefreshing = false;
let isStale = false;
let loadedAt = new Date();
let restsUntil = 0;

function sleep(timeMs) {
  return new Promise((done) => setTimeout(done, timeMs));
}

function warnOutdated() {
  let text = `The cluster does not answer. This page shows the state of ${loadedAt.toLocaleString()}.`;
  // Only a local cluster serves plain HTTP on this machine, and it opens its port only when it is asked to.
  if (location.protocol === "http:" && ["127.0.0.1", "localhost", "[::1]"].includes(location.hostname)) {
    text += " If the local cluster has stopped or restarted, run “grey ui”.";
  }
  if (outdated.textContent !== text) outdated.textContent = text;
  outdated.hidden = false;
}

async function changed() {
  isStale = true;
  if (isRefreshing) return;
  isRefreshing = true;
  while (isStale) {
    await sleep(restsUntil - performance.now());
    isStale = false;
    try {
      const begun = performance.now();
      await refresh();
      const now = performance.now();
      if ("costly" in main.dataset) restsUntil = now + COSTLY_PAUSES * (now - begun);
      loadedAt = new Date();
      outdated.hidden = true;
      if (!main.dataset.live) listening?.abort();
    } catch {
      warnOutdated();
    }
  }
  isRefreshing = false;
}

/** Follows the server's messages until `signal` ends that. A stream that ends is opened again. */
function follow(address, signal) {
  const changes = new EventSource(address);
  const silence = setInterval(changed, SILENCE_MS);
  changes.addEventListener("changed", changed);
  for (const kind of ["ended", "error"]) {
    changes.addEventListener(kind, async () => {
      changes.close();
      await changed();
      setTimeout(() => signal.aborted || listen(), RETRY_MS);
    });
  }
  return new Promise((done) => {
    signal.addEventListener("abort", () => {
      changes.close();
      clearInterval(silence);
      done();
    });
  });
}

/** Listens while somebody can see the page. */
function listen() {
  listening?.abort();
  listening = new AbortController();
  const { signal } = listening;
  const address = main?.dataset.live;
  if (!address || document.hidden) return;
  if (location.protocol === "https:" || !navigator.locks) {
    follow(address, signal);
    return;
  }
  // Without HTTPS, a browser opens only 6 connections to a server. So 1 page has a stream, and the others poll.
  const polling = setInterval(changed, RETRY_MS);
  signal.addEventListener("abort", () => clearInterval(polling));
  const granted = navigator.locks.request("grey-changes", { signal }, () => {
    clearInterval(polling);
    return signal.aborted || follow(address, signal);
  });
  // An abort rejects the request.
  granted.catch(() => {});
}

// Output of a task.

const MOST_LETTERS = 1_000_000;
const MOST_IN_LINE = 10_000;
const DRAW_INTERVAL_MS = 100;
const LAST_BYTES = 256 * 1024;
const REFUSALS = {
  401: "Your session has ended. Log in again.",
  404: "The cluster has no output of this attempt. It did not start, or its worker was lost.",
  410: "This output is no longer kept.",
};
const ONLY_THE_END = "The page shows only the end of the output. The download has all of it.";

/** Text without escape sequences of terminals, and without lines that the program has written over. */
function plain(text) {
  const sequences = /\x1b\[[0-?]*[ -/]*[@-~]|\x1b\][^\x07\x1b]*(?:\x07|\x1b\\)|\x1b[ -/]*[0-Z\\^-~]|\x1b[^a-zA-Z]*$/g;
  // A match begins only at the start of a line. Otherwise the time would grow with the square of a line's length.
  const overwritten = /(?<![^\n])[^\n]*\r(?![\r\n]|$)/g;
  return text.replace(sequences, "").replace(overwritten, "").replace(/\r/g, "");
}

/** Throws while a server or a proxy is in trouble, so that the caller tries again. */
async function fetchOutput(address, signal) {
  const response = await fetch(address, { signal });
  if (response.status >= 500 || response.status === 429) throw new Error(`status ${response.status}`);
  return response;
}

class Output {
  constructor(section) {
    this.section = section;
    this.log = section.querySelector(".log");
    this.state = section.querySelector(".log-state");
    this.tabs = [...section.querySelectorAll("[data-stream]")];
    for (const tab of this.tabs) {
      tab.addEventListener("click", (event) => {
        event.preventDefault();
        this.show(tab.dataset.stream);
      });
    }
    for (const kind of ["pointerleave", "focusout"]) {
      // During these events, the section still counts as hovered or focused.
      section.addEventListener(kind, () => setTimeout(() => this.giveWay()));
    }
    this.log.hidden = false;
    this.show("combined");
  }

  /** Shows a stream from its beginning. */
  show(stream) {
    this.stream = stream;
    for (const tab of this.tabs) {
      if (tab.dataset.stream === stream) tab.setAttribute("aria-current", "true");
      else tab.removeAttribute("aria-current");
    }
    this.section.querySelector("[data-save]").href = `${this.address()}&save=true`;
    // The last line stands alone, because the program may still write over it.
    this.tail = document.createTextNode("");
    this.log.replaceChildren(this.tail);
    this.line = "";
    this.undrawn = "";
    this.letters = 0;
    this.isCut = false;
    // Number of the last attempt that was read to its end, and of the one on the screen.
    this.after = 0;
    this.attempt = 0;
    this.received = 0;
    this.hasEnded = false;
    this.resume();
  }

  /** Takes note of the section that the page has now. Only that of another task that runs or has failed says more. */
  offer(next) {
    const isOther = next.dataset.task !== this.section.dataset.task;
    const saysMore = !("ended" in next.dataset) || "failed" in next.dataset;
    this.successor = isOther && saysMore ? next : null;
    this.giveWay();
  }

  /** Lets the successor replace this section, once no more output is expected and nobody reads it. */
  giveWay() {
    const { section, successor } = this;
    const expectsOutput = this.attempt && !this.hasEnded;
    if (!successor || output !== this || expectsOutput || section.matches(":hover, :focus-within")) return;
    section.replaceWith(successor);
    showOutput();
  }

  address() {
    return this.tabs.find((tab) => tab.dataset.stream === this.stream).href;
  }

  /** Ends the reading with the reason why the server has refused it. */
  refused(status) {
    if (status === 400 && this.stream === "combined") {
      // Tasks of old releases have no record of the order of their streams.
      this.tabs[0].hidden = true;
      const { stdout, stderr } = this.section.dataset;
      this.show(stdout === "0" && stderr !== "0" ? "stderr" : "stdout");
      return;
    }
    this.hasEnded = true;
    this.say(REFUSALS[status] ?? `The output cannot be read: the server has answered with status ${status}.`);
    // The server leads a reload to the login, and from there back to this page.
    if (status === 401) location.reload();
  }

  say(text) {
    this.state.textContent = text;
    this.state.hidden = !text;
  }

  pause() {
    this.reading?.abort();
    this.reading = null;
  }

  async resume() {
    this.pause();
    if (this.hasEnded || document.hidden) return;
    const reading = new AbortController();
    this.reading = reading;
    while (!reading.signal.aborted && !this.hasEnded) {
      try {
        if ("ended" in this.section.dataset) await this.readEnd(reading.signal);
        else await this.follow(reading.signal);
      } catch {
        if (reading.signal.aborted) return;
        await sleep(RETRY_MS);
      }
    }
    this.giveWay();
  }

  /** Reads the end of an output that is complete. */
  async readEnd(signal) {
    const hidden = Number(this.section.dataset[this.stream] ?? 0) - LAST_BYTES;
    this.received ||= Math.max(0, hidden);
    const response = await fetchOutput(`${this.address()}&offset=${this.received}`, signal);
    if (!response.ok) return this.refused(response.status);
    await this.take(response);
    this.hasEnded = true;
    if (hidden > 0) this.say(ONLY_THE_END);
    else if (!this.letters) this.say("Nothing was written.");
  }

  /** Reads the output of an attempt while it runs. */
  async follow(signal) {
    if (!this.letters) this.say("Waiting for output.");
    const address = `${this.address()}&follow=true&after=${this.after}&offset=${this.received}`;
    const response = await fetchOutput(address, signal);
    if (!response.ok) return this.refused(response.status);
    if (response.status === 204) {
      // No further attempt comes.
      this.hasEnded = true;
      if (!this.letters) this.say("Nothing was written.");
      return;
    }
    const attempt = Number(response.headers.get("grey-attempt") ?? 1);
    if (this.attempt && attempt !== this.attempt) {
      this.write(`\n── attempt ${attempt} ──\n`);
      if (this.received) {
        // The offset was that of an earlier attempt.
        this.attempt = attempt;
        this.received = 0;
        await response.body.cancel();
        return;
      }
    }
    this.attempt = attempt;
    const before = this.received;
    await this.take(response);
    // A proxy can end a broken stream like a whole one, so only a response without news ends the attempt.
    if (this.received > before) return;
    this.after = attempt;
    this.received = 0;
  }

  async take(response) {
    const reader = response.body.getReader();
    const decoder = new TextDecoder();
    for (;;) {
      const { done, value } = await reader.read();
      if (done) break;
      this.received += value.length;
      // Drawing each piece of a large output would take many times as long as reading it.
      this.undrawn += decoder.decode(value, { stream: true });
      if (this.undrawn.length > 4 * MOST_LETTERS) {
        this.undrawn = this.undrawn.slice(-2 * MOST_LETTERS);
        this.isCut = true;
      }
      this.drawing ??= setTimeout(() => this.write(""), DRAW_INTERVAL_MS);
    }
    this.write(decoder.decode());
  }

  write(more) {
    const text = this.undrawn + more;
    clearTimeout(this.drawing);
    this.drawing = null;
    this.undrawn = "";
    if (!text) return;
    const { log } = this;
    const isAtEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 40;
    this.line += text;
    const end = this.line.length > MOST_IN_LINE ? this.line.length : this.line.lastIndexOf("\n") + 1;
    const whole = plain(this.line.slice(0, end));
    this.line = this.line.slice(end);
    if (whole) this.tail.before(whole);
    this.tail.data = plain(this.line);
    this.letters += text.length;
    let excess = log.textContent.length - MOST_LETTERS;
    this.isCut ||= excess > 0;
    while (excess > 0 && log.firstChild !== this.tail) {
      // One piece of a response can be longer than `MOST_LETTERS`.
      const first = log.firstChild;
      const removed = Math.min(excess, first.length);
      if (removed < first.length) first.deleteData(0, removed);
      else first.remove();
      excess -= removed;
    }
    this.say(this.isCut ? ONLY_THE_END : "");
    if (isAtEnd) log.scrollTop = log.scrollHeight;
  }
}

let output = null;

/** Shows the output of the page's task, if it has one. */
function showOutput() {
  const section = document.getElementById("output");
  if (section && output?.section !== section) {
    output?.pause();
    output = new Output(section);
  }
}

// Commands to copy.

document.addEventListener("click", async (event) => {
  const button = event.target.closest?.(".copy");
  if (button) {
    try {
      await navigator.clipboard.writeText(button.previousElementSibling.textContent);
      told.textContent = "Copied";
      button.classList.add("done");
      setTimeout(() => button.classList.remove("done"), 1500);
    } catch {
      getSelection().selectAllChildren(button.previousElementSibling);
      told.textContent = "The browser does not allow copying. The command is selected";
    }
  }
  for (const menu of document.querySelectorAll(".menu[open]")) {
    if (!menu.contains(event.target)) menu.open = false;
  }
});

for (const form of document.querySelectorAll("[data-send]")) {
  form.addEventListener("change", () => form.requestSubmit());
  // A page that the browser has kept for its back button still has the choice that led away from it.
  addEventListener("pageshow", () => form.reset());
}

// Shortcuts. People who speak to their machine switch them off, because words are keys then.

const shortcuts = document.getElementById("shortcuts");
if (shortcuts) {
  shortcuts.checked = localStorage.getItem("grey-shortcuts") !== "off";
  shortcuts.addEventListener("change", () => {
    localStorage.setItem("grey-shortcuts", shortcuts.checked ? "on" : "off");
  });
}

function move(step) {
  const rows = [...document.querySelectorAll("[data-rows] a.name")];
  const place = rows.indexOf(document.activeElement?.closest("li")?.querySelector("a.name"));
  const next = place < 0 ? (step > 0 ? 0 : rows.length - 1) : place + step;
  rows[Math.min(Math.max(next, 0), rows.length - 1)]?.focus();
}

document.addEventListener("keydown", (event) => {
  if (event.key === "Escape") {
    const menu = document.querySelector(".menu[open]");
    if (menu) {
      menu.open = false;
      menu.querySelector("summary").focus();
    }
    return;
  }
  const isTyping = event.target.closest?.("input:not([type=checkbox]), select, textarea");
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey || !shortcuts?.checked) return;
  if (event.key === "/") {
    event.preventDefault();
    const search = document.getElementById("search");
    search.focus();
    search.select();
  } else if (event.key === "j") {
    move(1);
  } else if (event.key === "k") {
    move(-1);
  } else if (event.key === "x") {
    document.activeElement?.closest("li")?.querySelector(".check input")?.click();
  }
});

/** Exact times in the time zone of the browser, for pointers that rest on a time. */
function showTimes() {
  for (const time of main.querySelectorAll("time")) {
    time.title = new Date(time.dateTime).toLocaleString();
  }
}

document.addEventListener("visibilitychange", () => {
  listen();
  if (document.hidden) output?.pause();
  else output?.resume();
});
showTimes();
showOutput();
listen();
