/** `npm run sim:operator -- [SEEDS] [FIRST]`: runs many seeds of `runOperator`, and prints the failures and the coverage. */
import { type Coverage, runOperator } from './operator.ts';

const [seeds = 300, first = 1] = process.argv.slice(2).map(Number);
const total: Coverage = {};
let failed = 0;
for (let seed = first; seed < first + seeds; seed++) {
  try {
    for (const [name, count] of Object.entries(await runOperator(seed))) total[name] = (total[name] ?? 0) + count;
  } catch (error) {
    failed++;
    console.log(`${(error as Error).message}\n`);
  }
}
console.log(Object.fromEntries(Object.entries(total).sort()));
console.log(`${seeds - failed} passed, ${failed} failed`);
process.exit(failed === 0 ? 0 : 1);
