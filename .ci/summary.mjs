/** Prints one line of totals for the Vitest JSON reports given as arguments. */
import { readFileSync } from 'node:fs';

const files = process.argv.slice(2).flatMap((path) => JSON.parse(readFileSync(path, 'utf8')).testResults);
const tests = files.flatMap(({ name, assertionResults }) =>
  assertionResults.map(({ status }, index) => ({ id: `${name} ${index}`, status })),
);
const isFailed = ({ status }) => status === 'failed';
const isPassed = ({ status }) => status === 'passed';

// A file can fail in a hook or on import, with no failed test.
const brokenFiles = files.filter((file) => isFailed(file) && !file.assertionResults.some(isFailed));
const failed = tests.filter(isFailed).length + brokenFiles.length;
// Each tier reports the other's tests as skipped, so count only those that ran in neither.
const ran = new Set(tests.filter((test) => isPassed(test) || isFailed(test)).map(({ id }) => id));
const skipped = new Set(tests.map(({ id }) => id)).size - ran.size;

console.log(`${tests.filter(isPassed).length} passed, ${failed} failed${skipped ? `, ${skipped} skipped` : ''}`);
