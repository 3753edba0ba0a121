/** Finds the names that a misspelled command, flag or setting probably means. */

const MAX_WORD_LENGTH = 40;
export const MAX_SUGGESTIONS = 3;

export const either = (items: readonly string[]): string =>
  items.length > 1 ? `${items.slice(0, -1).join(', ')} or ${items.at(-1)}` : items.join('');

/** Returns the end of an error message, which is empty if there is nothing to suggest. */
export const didYouMean = (items: readonly string[]): string =>
  items.length === 0 ? '' : `; did you mean ${either(items.slice(0, MAX_SUGGESTIONS))}?`;

/** Counts the insertions, deletions, substitutions and swaps of neighbours that turn `a` into `b`. */
function editDistance(a: string, b: string): number {
  const rows = [Array.from({ length: b.length + 1 }, (_, j) => j)];
  for (let i = 1; i <= a.length; i++) {
    const [above, row] = [rows[i - 1]!, [i]];
    for (let j = 1; j <= b.length; j++) {
      const isSwap = i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1];
      const replaced = isSwap ? rows[i - 2]![j - 2]! + 1 : above[j - 1]! + Number(a[i - 1] !== b[j - 1]);
      row.push(Math.min(above[j]! + 1, row[j - 1]! + 1, replaced));
    }
    rows.push(row);
  }
  return rows[a.length]![b.length]!;
}

/** Returns the names of which `word` is most likely a misspelling, or else those that begin or end with it. */
export function similar(word: string, names: readonly string[]): string[] {
  if (word.length < 2 || word.length > MAX_WORD_LENGTH) return [];
  for (let edits = 0; edits <= (word.length < 6 ? 1 : 2); edits++) {
    const found = names.filter((name) => editDistance(word, name) === edits);
    if (found.length > 0) return found;
  }
  return names.filter((name) => name.startsWith(word) || name.replaceAll('_', '-').endsWith(`-${word}`));
}
