/** True for one word of visible ASCII characters, which an HTTP header carries unchanged. */
export const isWord = (text: string): boolean => /^[!-~]+$/.test(text);
