/**
 * `npm run bench`: compares Quorate with etcd 3.7 and Valkey, and updates docs/operators/benchmarks.md, which
 * describes the method. Without etcd it measures Quorate alone. Exits with 1 if a request fails,
 * or if a count exceeds its limit.
 */

import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { readFlags, someOf, valued, whole } from '../../command-line.ts';
import { valkeyVersion } from '../../support/valkey.ts';
import { etcdStore, quorateStore } from '../large/stores.ts';
import { CHECKOUT } from '../support/client-load.ts';
import { buildIn } from '../support/cluster.ts';
import { medianBy } from '../support/compare.ts';
import { figure, MACHINE } from '../support/output.ts';
import { IS_TINY } from '../support/tiny.ts';
import { chart } from './chart.ts';
import { checkEtcd } from './etcd.ts';
import { PARTS, ROUNDS } from './parts.ts';
import { PAGE, type Row, tableRow, tables, updatePage } from './report.ts';
import { buildGenerator, etcdLauncher, quorateLauncher, redisLauncher, valkeyLauncher } from './systems.ts';

const PART_NAMES = Object.keys(PARTS) as (keyof typeof PARTS)[];
/** Transactions have their own tables on the page, so that they can be measured and published alone. */
const CHARTED_PARTS = PART_NAMES.filter((part) => part !== 'transactions');
const NEED_GO: typeof PART_NAMES = ['light', 'recovery', 'batches', 'redis', 'ycsb', 'transactions'];
/** What a new cluster of three nodes gets. */
const DEFAULT_SHARDS = 1;
const CHART = '../images/benchmarks.svg';
const RESULTS = join(CHECKOUT, '.tmp/bench.json');

const flags = readFlags(
  {
    script: 'bench compare',
    about: 'Measure three local nodes. A run of all parts with --etcd updates docs/operators/benchmarks.md.',
    examples: {
      '--etcd .tmp/etcd': 'the whole comparison, in about 55 minutes',
      '--etcd .tmp/etcd --parts transactions': 'update only the tables of transactions, locks and watches',
      '--parts basic': 'PUT and GET alone',
    },
  },
  {
    etcd: valued('the etcd 3.7 program to compare with', checkEtcd),
    baseline: valued('a built checkout to compare the cost of batches with', String),
    parts: someOf('what to measure', PART_NAMES),
    seconds: { ...whole('duration of a round'), default: '5' },
    keys: { ...whole('keys in the large part; YCSB has a tenth, the others a hundredth', 100), default: '1000000' },
    continue: { type: 'boolean', describe: 'keep the other parts from the last run, which must have the same options' },
  },
);
const { etcd } = flags;
const valkey = valkeyVersion();
const others = [etcd && `etcd ${etcd.version}`, valkey && `Valkey ${valkey}`].filter(Boolean).join(' and ');
const keys = { large: flags.keys, ycsb: Math.round(flags.keys / 10), small: Math.round(flags.keys / 100) };
const rounds = `in ${ROUNDS} rounds of ${flags.seconds} s, with ${figure(keys.small)} keys`;
const conditions = [
  `Measured ${others && `beside ${others} `}on ${MACHINE},`,
  `${rounds} (YCSB: ${figure(keys.ycsb)}).`,
].join('\n');

function earlierResults(): Record<string, Row[]> {
  if (!existsSync(RESULTS)) return {};
  const earlier = JSON.parse(readFileSync(RESULTS, 'utf8'));
  if (earlier.conditions !== conditions) throw new Error(`the last run had other options: ${earlier.conditions}`);
  return earlier.results;
}

function publishTransactions(etcdVersion: string, rows: readonly Row[]): void {
  const measured = `Measured beside etcd ${etcdVersion} on ${MACHINE},\n${rounds}.`;
  updatePage('npm run bench, transactions', `${measured}\n\n${tables(rows)}`);
}

function publish(title: string, allRows: readonly Row[]): void {
  // The page does not say what the baseline was.
  const rows = allRows.filter(({ section }) => section !== 'baseline');
  writeFileSync(join(dirname(PAGE), CHART), chart(title, `Three nodes each, 100-byte values, ${MACHINE}`, rows));
  updatePage('npm run bench', `![${title}](${CHART})\n\n${conditions}\n\n${tables(rows)}`);
}

mkdirSync(dirname(RESULTS), { recursive: true });
const results = flags.continue ? earlierResults() : {};
console.log('Building the load generator');
const hasGo = buildGenerator();
if (etcd && !hasGo) throw new Error('could not build the load generator; the comparison needs Go 1.27 or newer');
if (!hasGo)
  console.log(
    'That needs Go 1.27 or newer. Using the Node.js generator instead, and skipping the parts that it lacks.',
  );
if (!etcd) console.log('Pass --etcd for the comparison with etcd.');
if (!valkey) console.log('Put valkey-server on the PATH for the comparison with Valkey.');

for (const part of flags.parts.filter((name) => hasGo || !NEED_GO.includes(name))) {
  console.log(`\nPart: ${part}`);
  const rows: Row[] = [];
  await PARTS[part]({
    contenders: [quorateLauncher('Quorate', { shards: DEFAULT_SHARDS }, hasGo), ...(etcd ? [etcdLauncher(etcd)] : [])],
    stores: [quorateStore(CHECKOUT, DEFAULT_SHARDS), ...(etcd ? [etcdStore(etcd)] : [])],
    redis: redisLauncher(DEFAULT_SHARDS),
    valkey: valkey === undefined ? undefined : valkeyLauncher,
    baseline: flags.baseline
      ? quorateLauncher('baseline', { shards: DEFAULT_SHARDS, ...buildIn(flags.baseline) }, hasGo)
      : undefined,
    withShards: (shards) => quorateLauncher(`${shards}-shard cluster`, { shards }, hasGo),
    keys,
    durationMs: flags.seconds * 1000,
    report: (row) => {
      rows.push(row);
      console.log(tableRow(row));
      if (IS_TINY || row.limit === undefined || medianBy(row.subject.values, Number) <= row.limit) return;
      console.error(`${row.name}: above the limit of ${row.limit}`);
      process.exitCode = 1;
    },
  });
  results[part] = rows;
  if (!IS_TINY) writeFileSync(RESULTS, JSON.stringify({ conditions, results }));
}

const rowsOf = (parts: typeof PART_NAMES): Row[] => parts.flatMap((part) => results[part] ?? []);
console.log(`\n${conditions}\n\n${tables(rowsOf(PART_NAMES))}`);
if (etcd && !IS_TINY && 'transactions' in results) publishTransactions(etcd.version, rowsOf(['transactions']));
if (etcd && !IS_TINY && CHARTED_PARTS.every((part) => part in results)) {
  publish(`Quorate compared with etcd ${etcd.version}`, rowsOf(CHARTED_PARTS));
}
