// Updates the page while someone looks at it, selects rows, closes the list of queues, and adds one key.
"use strict";

const EVERY = 2000;

// An update would clear the selection of rows or of text, or move its rows to the next page.
const isSelecting = () => {
  const text = getSelection();
  const hasText = !text.isCollapsed && text.anchorNode.parentElement?.closest("pre");
  return Boolean(hasText || document.querySelector("#live input:checked"));
};

document.addEventListener("change", (event) => {
  const all = document.getElementById("all-rows");
  const rows = [...document.querySelectorAll("input.row")];
  if (event.target === all) for (const box of rows) box.checked = all.checked;
  else if (all && rows.includes(event.target)) all.checked = rows.every((box) => box.checked);
});

setInterval(() => {
  if (!document.hidden && !isSelecting() && document.getElementById("live")) htmx.trigger("#live", "poll");
}, EVERY);

document.addEventListener("keydown", (event) => {
  const isTyping = event.target.matches("input, select, textarea");
  if (event.key !== "/" || isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
  event.preventDefault();
  const find = document.getElementById("find");
  find.focus();
  find.select();
});

const closeQueues = () => document.getElementById("queues")?.removeAttribute("open");
document.addEventListener("click", (event) => event.target.closest("#queues") || closeQueues());
document.addEventListener("keydown", (event) => event.key === "Escape" && closeQueues());

const showOffline = (isOffline) => {
  document.getElementById("offline").hidden = !isOffline;
};
document.addEventListener("htmx:error", () => showOffline(true));
document.addEventListener("htmx:after:request", (event) => {
  // A proxy or a login answers with another page. Keep the last data.
  const isPage = event.detail.ctx.text.includes('id="live"');
  if (!isPage || isSelecting()) event.preventDefault();
  showOffline(!isPage);
});
