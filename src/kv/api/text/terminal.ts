/** Keeps text from controlling the terminal that shows it. */

/**
 * Control characters other than tabs and line ends, and the characters that reorder the text around them. A carriage
 * return without a line feed would let later text overwrite the line.
 */
const CONTROLS = /(?![\t\n]|\r\n)[\p{Cc}\u202a-\u202e\u2066-\u2069]/gu;

/** Writes them as `\u001b`. JSON has such characters only within strings, so it keeps its meaning. */
export const escapeControls = (text: string): string =>
  text.replace(CONTROLS, (found) => `\\u${found.charCodeAt(0).toString(16).padStart(4, '0')}`);
