/** Tests the summary, timeline and verdict on synthetic runs. */
import { describe, expect, it } from 'vitest';
import { parseDiagram } from '../../checker/history-diagram.js';
import { EXIT } from '../exit-codes.js';
import type { FaultSpan } from '../journal.js';
import { availabilityOf, gapsOf, longestGapOf } from '../watch/availability.js';
import type { Sample } from '../watch/service-probe.js';
import { renderHtml } from './html.js';
import { renderPage, stripOf } from './page.js';
import type { RunRecord } from './run-record.js';
import { countBySecond, runsOf } from './timeline.js';
import { verdictOf } from './verdict.js';

const sample = (shard: string, sentMs: number, ok: boolean, tookMs = 10): Sample => ({
  shard,
  sentMs,
  doneMs: sentMs + tookMs,
  ok,
});
/** s1 is always available; s2 is down from 2 s to 5 s. */
const SAMPLES = Array.from({ length: 40 }, (_, i) => i * 250).flatMap((at) => [
  sample('s1', at, true),
  sample('s2', at, at < 2_000 || at >= 5_000),
]);
const KILL: FaultSpan = {
  nemesis: 'kill:one',
  what: 'kill -9 n1 <&>',
  lane: 'faults',
  began_ms: 1_900,
  healedMs: 4_000,
  recoveredMs: 1_010,
  ended: '',
};
const GROW: FaultSpan = {
  nemesis: 'reshard',
  what: 'grow from 2 to 3 shards',
  lane: 'reshards',
  began_ms: 500,
  healedMs: 1_500,
  recoveredMs: null,
  ended: 'done',
};
const DRAIN: FaultSpan = {
  nemesis: 'members:drain',
  what: 'n1 drained',
  lane: 'members',
  began_ms: 6_000,
  healedMs: 8_000,
  recoveredMs: null,
  ended: 'has left',
};

const RECORD: RunRecord = {
  command: 'npm run chaos -- --time 10s --nemesis kill --seed 7',
  cluster: '3 nodes, 2 shards at first',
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
  skipped: ['clock: libfaketime is not installed'],
  interrupted: false,
};
const FINDING = { workload: 'register', message: 'key k is not linearizable' };
const CRASH = { atMs: 1, text: 'n2 ended (exit code 1)' };
const STALL = { atMs: 2, text: 's2 not served within 10 s' };

describe('availability', () => {
  it('computes uptime and the longest gap', () => {
    const [s1, s2] = availabilityOf(SAMPLES, 10_000);
    expect(s1).toMatchObject({ shard: 's1', share: 1, longestGapMs: 250 });
    expect(s2).toMatchObject({ shard: 's2', share: 0.7, longestGapMs: 3_250 });
    expect(s2!.seconds).toEqual([true, true, false, false, false, true, true, true, true, true]);
  });

  it('counts gaps only while a shard exists, including an open-ended one', () => {
    const late = [sample('s3', 5_000, true), sample('s3', 5_200, true)];
    expect(availabilityOf(late, 10_000)[0]).toMatchObject({ share: 1, longestGapMs: 200 });
    expect(availabilityOf(late, 10_000)[0]!.seconds.slice(0, 6)).toEqual([null, null, null, null, null, true]);
    const dead = [sample('s3', 1_000, true), sample('s3', 1_200, false), sample('s3', 9_000, false, 900)];
    expect(gapsOf(dead).at(-1)).toEqual({ shard: 's3', fromMs: 1_010, toMs: 9_900 });
  });

  it('attributes the longest overlapping gap to a fault', () => {
    const gaps = gapsOf(SAMPLES);
    expect(longestGapOf(KILL, gaps, 10_000)).toEqual({ shard: 's2', fromMs: 1_760, toMs: 5_010 });
    expect(longestGapOf(GROW, gaps, 10_000)?.toMs).toBeLessThan(2_000);
  });
});

describe('the verdict', () => {
  it('uses the exit code of the most severe result', () => {
    const of = (more: Partial<RunRecord>, journal: Partial<RunRecord['journal']> = {}): number =>
      EXIT[verdictOf({ ...RECORD, ...more, journal: { ...RECORD.journal, ...journal } })];
    expect(of({})).toBe(0);
    expect(of({ findings: [FINDING] }, { crashes: [CRASH], stalls: [STALL] })).toBe(1);
    expect(of({}, { crashes: [CRASH], stalls: [STALL] })).toBe(4);
    expect(of({}, { stalls: [STALL] })).toBe(3);
    expect(of({ interrupted: true })).toBe(130);
    expect(of({ interrupted: true, findings: [FINDING] })).toBe(1);
  });
});

describe('the terminal summary', () => {
  it('shows verdict, operations, availability, faults and recovery', () => {
    const page = renderPage(RECORD, ['timeline: out/timeline.html']);
    expect(page).toContain('OK: no promise broken');
    expect(page).toContain('again: npm run chaos -- --time 10s --nemesis kill --seed 7');
    expect(page).toContain('operations: 3');
    expect(page).toMatch(/register +2 +0 +1 +0\.0 s/);
    expect(page).toMatch(/s2 +70\.0% +3\.3 s +██___█████/);
    expect(page).toMatch(/kill:one +1 +3\.3 s \(s2\) +1\.0 s/);
    expect(page).toMatch(/reshard +1 +0\.3 s \(s1\) +ends by itself/);
    expect(page).toMatch(/members:drain +1 +0\.3 s \(s1\) +ends by itself/);
    expect(page).toContain('clock: libfaketime is not installed');
    expect(page).toContain('timeline: out/timeline.html');
  });

  it('lists failures and truncates long lists', () => {
    const page = renderPage({ ...RECORD, findings: new Array(20).fill(FINDING) }, []);
    expect(page).toContain('VIOLATION: the store broke a promise');
    expect(page).toContain('register: key k is not linearizable');
    expect(page).toContain('… 12 more in the timeline');
    const late = { ...KILL, recoveredMs: null };
    expect(renderPage({ ...RECORD, journal: { ...RECORD.journal, faults: [late] } }, [])).toContain('NOT IN TIME');
  });

  it('downsamples long runs', () => {
    expect(stripOf({ seconds: [true, true, true, false, false, false, null, null] }, 4)).toBe('█▄_·');
    expect(stripOf({ seconds: [true, false] }, 4)).toBe('█_');
  });
});

describe('the timeline', () => {
  const html = renderHtml(RECORD);

  it('has no scripts or external resources', () => {
    expect(html).toContain(`content="default-src 'none'; style-src 'unsafe-inline'"`);
    expect(html).not.toMatch(/<script|\bsrc=|\bhref=|url\(|@import|https?:/i);
  });

  it('shows faults, service, leaders, epochs and operations', () => {
    expect(html).toContain('kill -9 n1 &lt;&amp;&gt;: 1.9 s to 4.0 s; all served 1.0 s after the heal');
    expect(html).toContain('longest without service 3.3 s (s2)');
    expect(html).toContain('n1 drained: 6.0 s to 8.0 s; has left');
    expect(html).toContain('s2 not served: 2 s to 5 s');
    expect(html).toContain('s1: n2 in term 2 from 3.0 s');
    expect(html).toContain('epoch 4 at 0.7 s: s1, s2');
    expect(html).toContain('second 0: 2 answered, 0 failed, 1 unknown');
    expect(html).toContain('something worth a note');
  });

  it('escapes HTML', () => {
    const evil = { workload: 'register', message: '<img src=x onerror=alert(1)>' };
    expect(renderHtml({ ...RECORD, findings: [evil] })).toContain('&lt;img src=x onerror=alert(1)&gt;');
    expect(renderHtml({ ...RECORD, findings: [evil] })).not.toContain('<img');
  });

  it('renders an empty run', () => {
    const nothing: RunRecord = {
      ...RECORD,
      samples: [],
      workloads: [],
      journal: { faults: [], leaders: [], epochs: [], notes: [], crashes: [], stalls: [] },
    };
    expect(renderHtml(nothing)).toContain('</svg>');
    expect(renderPage(nothing, [])).toContain('operations: 0');
  });

  it('merges equal cells and counts by second', () => {
    expect(runsOf([1, 1, 2])).toEqual([
      [0, 2, 1],
      [2, 3, 2],
    ]);
    expect(countBySecond(parseDiagram('a: [get k → missing]'), 1_000)).toEqual([
      { answered: 1, failed: 0, unknown: 0, slowestMs: 17 },
    ]);
  });
});

describe('a 24-hour run', () => {
  it('renders without overflowing the stack', () => {
    const runMs = 24 * 3_600_000;
    const samples = Array.from({ length: runMs / 200 }, (_, i) => sample('s1', i * 200, true));
    const [get] = parseDiagram('a: [get k → 1]');
    const operations = Array.from({ length: runMs / 1_000 }, (_, i) => [
      { ...get!, id: 2 * i, call: i * 1_000, return: i * 1_000 + 5 },
      { ...get!, id: 2 * i + 1, call: i * 1_000, return: null, outcome: { kind: 'unknown', reason: '' } as const },
    ]).flat();
    const record = { ...RECORD, runMs, samples, workloads: [{ name: 'register', operations, extra: 0 }] };
    expect(renderPage(record, [])).toContain('operations: 172800');
    expect(renderHtml(record)).toContain('</html>');
  });
});
