/** Lists names as `s1, s2 and 40 more`, so that a message stays readable in a large cluster. */
export const listText = (names: readonly string[], max = 8): string =>
  names.slice(0, max).join(', ') + (names.length > max ? ` and ${names.length - max} more` : '');
