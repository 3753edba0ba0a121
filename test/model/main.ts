/** `npm run model`: verifies the Promela models, and checks that removing any guard yields a counterexample. */
import { readFlags, whole } from '../command-line.ts';
import { RANGE_LOCK_VARIANTS } from './range-lock-variants.ts';
import { SHARED_COMMIT_VARIANTS } from './shared-commit-variants.ts';
import { check, type Limits, missingTools } from './spin.ts';
import { TXN_VARIANTS } from './txn-variants.ts';
import { VARIANTS, type Variant } from './variants.ts';

const flags = readFlags(
  {
    script: 'model',
    about: 'Verifies the migration and transaction models and checks that each of their guards is necessary.',
    names: 'part of a name',
    examples: { '--quick': 'small bounds and every dropped guard, about a minute', 'thaw "without IN"': 'only these' },
  },
  {
    quick: { type: 'boolean', default: false, describe: 'small bounds only' },
    list: { type: 'boolean', default: false, describe: 'list the variants' },
    runs: { type: 'boolean', default: false, describe: 'print counterexamples' },
    limit: { ...whole('seconds for each variant'), default: '600' },
  },
);

const WIDTHS = [44, 13, 13, 12] as const;
const row = (cells: readonly string[]): string => cells.map((cell, i) => cell.padEnd(WIDTHS[i] ?? 0)).join(' ');

function wanted(): readonly Variant[] {
  const among = [...VARIANTS, ...TXN_VARIANTS, ...SHARED_COMMIT_VARIANTS, ...RANGE_LOCK_VARIANTS].filter(
    (variant) => variant.quick || !flags.quick,
  );
  if (flags.names.length === 0) return among;
  return among.filter((variant) => flags.names.some((part) => variant.name.includes(part)));
}

function checkAll(variants: readonly Variant[], limits: Limits): number {
  console.log(row(['variant', 'expected', 'found', 'states', 'seconds']));
  let failed = 0;
  for (const variant of variants) {
    const { found, states, seconds, run } = check(variant, limits, flags.runs);
    const right = found === variant.expected;
    if (!right) failed++;
    const mark = right ? '' : '  <-- not as expected';
    console.log(row([variant.name, variant.expected, found, `${states}`, `${seconds.toFixed(1)}${mark}`]));
    if (run.length > 0) console.log(run.map((step) => `    ${step}`).join('\n'));
  }
  console.log(`model: ${variants.length - failed} passed, ${failed} failed`);
  return failed;
}

function main(): number {
  const variants = wanted();
  if (flags.list) {
    for (const { name, defines } of variants) console.log(`${name}: ${JSON.stringify(defines)}`);
    return 0;
  }
  const missing = missingTools();
  if (missing.length > 0) {
    console.error(`model: NOT CHECKED: ${missing.join(' and ')} missing; apt-get install -y spin gcc`);
    return 2;
  }
  return checkAll(variants, { timeMs: flags.limit * 1000, memoryMib: 1_900 }) === 0 ? 0 : 1;
}

process.exitCode = main();
