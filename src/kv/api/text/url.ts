/** Removes the user and password of URLs from text that is shown or logged. A user alone may be a token. */

/** After a colon, a password may contain any character that its owner forgot to percent-encode, except a space. */
const LOGIN = /:\/\/(?:[^\s/:]*:\S*|[^\s/]*)@/g;

/** For a message that may contain URLs. */
export const withoutPasswords = (text: string): string => text.replace(LOGIN, '://…@');

/** For text that was meant to be a URL, however malformed it is. */
export const withoutLogin = (url: string): string => url.replace(/^(\w+:\/\/)?.*@/s, '$1…@');
