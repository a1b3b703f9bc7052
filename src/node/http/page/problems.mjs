// Shows the badge, the headline and the problems, and copies their commands.

/** @import { Health, Problem } from "./health.mjs" */
/** @import { Step } from "./types.mjs" */
import { element, fill, find } from "./dom.mjs";

/** @param {Health} health */
export function showHealth({ label, tone, headline = "", problems }) {
  document.title = `raftkv: ${label}`;
  fill("#state", label);
  find("#state").className = `badge ${tone}`;
  fill("#headline", headline);
  find("#headline").className = tone;
  find("#headline").hidden = !headline;
  find("#problems").hidden = !problems.length;
  fill("#problems", ...problems.map(problemCard));
}

/** @param {string} text */
const paragraph = (text) => element("p", {}, text.endsWith(".") ? text : `${text}.`);

/** @param {Problem} problem */
function problemCard({ id, title, messages, details = [], steps }) {
  const description = element("div", {}, element("h3", {}, title), ...messages.map(paragraph));
  if (details.length) {
    const summary = element("summary", {}, "Messages of the nodes");
    description.append(element("details", { "data-id": "details" }, summary, ...details.map(paragraph)));
  }
  return element("article", { class: "card", "data-id": id }, description, element("ol", {}, ...steps.map(stepItem)));
}

/** @param {Step} step */
function stepItem({ text, command, template }) {
  const shown = command ?? template;
  if (!shown) return element("li", {}, text);
  const labels = [element("span", { class: "before" }, "Copy"), element("span", { class: "after" }, "Copied")];
  const button = command ? element("button", { title: `Copy ${command}`, "aria-live": "polite" }, ...labels) : "";
  return element("li", {}, text, element("div", { class: "command", "data-id": shown }, element("code", {}, shown), button));
}

/**
 * A page has no `navigator.clipboard` on plain HTTP, so this copies a selection. If the browser refuses, the user can copy that
 * selection by hand.
 * @param {HTMLButtonElement} button
 */
function copyCommand(button) {
  if (!button.previousElementSibling) return;
  for (const earlier of document.querySelectorAll("[data-copied]")) earlier.removeAttribute("data-copied");
  getSelection()?.selectAllChildren(button.previousElementSibling);
  button.toggleAttribute("data-copied", document.execCommand("copy"));
}

export function startProblems() {
  find("#problems").addEventListener("click", ({ target }) => {
    const button = target instanceof Element && target.closest("button");
    if (button) copyCommand(button);
  });
  find("#problems").addEventListener("focusout", ({ target }) => {
    if (target instanceof Element) target.removeAttribute("data-copied");
  });
}
