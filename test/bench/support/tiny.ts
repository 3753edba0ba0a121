/**
 * Whether the run has `--tiny`, and so only checks that the benchmark works. Its figures mean nothing: it must not
 * update a document, or fail because something was slow.
 */
export const IS_TINY = process.argv.includes('--tiny');
