/** A synthetic run for report tests. */
import { parseDiagram } from '../../checker/history-diagram.js';
import type { FaultSpan } from '../journal.js';
import type { Sample } from '../monitor/availability-probe.js';
import type { RunRecord } from './run-record.js';

export const sample = (shard: string, sentMs: number, ok: boolean, tookMs = 10): Sample => ({
  shard,
  sentMs,
  doneMs: sentMs + tookMs,
  ok,
});
/** s1 is always available; s2 is down from 2 s to 5 s. */
export const SAMPLES = Array.from({ length: 40 }, (_, i) => i * 250).flatMap((at) => [
  sample('s1', at, true),
  sample('s2', at, at < 2_000 || at >= 5_000),
]);
export const KILL: FaultSpan = {
  nemesis: 'kill:one',
  what: 'kill -9 n1 <&>',
  lane: 'faults',
  beganMs: 1_900,
  healedMs: 4_000,
  recoveredMs: 1_010,
  ended: '',
};
export const GROW: FaultSpan = {
  nemesis: 'reshard',
  what: 'grow from 2 to 3 shards',
  lane: 'reshards',
  beganMs: 500,
  healedMs: 1_500,
  recoveredMs: null,
  ended: 'done',
};
const DRAIN: FaultSpan = {
  nemesis: 'members:drain',
  what: 'n1 drained',
  lane: 'members',
  beganMs: 6_000,
  healedMs: 8_000,
  recoveredMs: null,
  ended: 'has left',
};

export const RECORD: RunRecord = {
  command: 'npm run chaos -- --time 10s --nemesis kill --seed 7',
  cluster: '3 nodes, 2 initial shards',
  machine: '2 cores, load 1.0 at the end',
  runMs: 10_000,
  limitMs: 10_000,
  journal: {
    faults: [KILL, GROW, DRAIN],
    leaders: [
      { atMs: 0, group: 's1', leader: 'n1', term: 1 },
      { atMs: 3_000, group: 's1', leader: 'n2', term: 2 },
    ],
    epochs: [{ atMs: 700, epoch: 4, shards: ['s1', 's2'] }],
    notes: [{ atMs: 100, text: 'something worth a note' }],
    crashes: [],
    stalls: [],
  },
  samples: SAMPLES,
  workloads: [
    { name: 'register', operations: parseDiagram('a: [put k v → stored 1] [get k → v 1] [put k w → ?'), extra: 0 },
  ],
  findings: [],
  planned: ['kill:one', 'kill:all', 'reshard', 'members'],
  skipped: ['clock: libfaketime is not installed'],
  interrupted: false,
};
