// Keys and values are bytes. The page holds them as binary strings, with one character from U+0000 to U+00FF for each byte.

/** @typedef {string} Binary */
/** @typedef {string | {hex: string}} JsonBytes Text, or the API's form of bytes that are not UTF-8. */

/** Without `ignoreBOM`, the decoder would drop a byte-order mark. */
const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** @param {Uint8Array} array */
export const fromArray = (array) => Array.from(array, (byte) => String.fromCharCode(byte)).join("");

/** @param {Binary} bytes */
export const toArray = (bytes) => Uint8Array.from(bytes, (byte) => byte.charCodeAt(0));

/** @param {string} hex */
export const fromHex = (hex) => hex.replace(/../g, (pair) => String.fromCharCode(parseInt(pair, 16)));

/** @param {Binary} bytes */
export const toHex = (bytes) => Array.from(bytes, (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0")).join(" ");

/** @param {string} text */
export const fromUrl = (text) => text.replace(/%([0-9a-f]{2})/gi, (_, pair) => fromHex(pair));

/** @param {Binary} bytes */
export const toUrl = (bytes) => bytes.replace(/[^\w./:-]/g, (byte) => `%${toHex(byte)}`);

/** @param {JsonBytes} json */
export const bytesOf = (json) => (typeof json === "string" ? fromArray(new TextEncoder().encode(json)) : fromHex(json.hex));

/**
 * Returns null unless the bytes are UTF-8.
 * @param {Binary} bytes
 */
export function textOf(bytes) {
  try {
    return UTF8.decode(toArray(bytes));
  } catch {
    return null;
  }
}
