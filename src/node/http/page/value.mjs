// Turns a value into the text of the editor, and back without loss. A text area by itself would change each CR into LF.

/** @import { Binary } from "./bytes.mjs" */
import { bytesOf, fromHex, textOf, toHex } from "./bytes.mjs";

/**
 * @typedef {object} EditableValue
 * @property {string} label
 * @property {string} text
 * @property {(edited: string) => Binary | null} encode Returns null for invalid hexadecimal digits.
 */

const BOM = "\ufeff";
const VISIBLE_CR = "␍";

/** @param {string} edited */
function parseHex(edited) {
  const digits = edited.replace(/\s/g, "");
  return digits.length % 2 === 0 && !/[^0-9a-f]/i.test(digits) ? fromHex(digits) : null;
}

/**
 * Chooses how the editor shows line endings. Returns null if that would be ambiguous.
 * @param {string} text
 */
function lineEndingsOf(text) {
  if (!text.includes("\r")) return { stored: "\n", shown: "\n", label: "Value" };
  if (!/\r(?!\n)|(?<!\r)\n/.test(text)) return { stored: "\r\n", shown: "\n", label: "Value, with CRLF line endings" };
  return text.includes(VISIBLE_CR) ? null : { stored: "\r", shown: VISIBLE_CR, label: `Value, with ${VISIBLE_CR} for each CR` };
}

/**
 * @param {Binary} value
 * @returns {EditableValue}
 */
export function editable(value) {
  const text = value.includes("\0") ? null : textOf(value);
  const endings = text === null ? null : lineEndingsOf(text);
  if (text === null || !endings) return { label: "Value, in hexadecimal", text: toHex(value), encode: parseHex };
  const bom = text.startsWith(BOM) ? BOM : "";
  return {
    label: bom ? `${endings.label} (the byte-order mark is kept)` : endings.label,
    text: text.slice(bom.length).replaceAll(endings.stored, endings.shown),
    encode: (edited) => bytesOf(bom + edited.replaceAll(endings.shown, endings.stored)),
  };
}
