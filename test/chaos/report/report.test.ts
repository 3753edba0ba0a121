/** Tests the summary, timeline and verdict on synthetic runs. */
import { describe, expect, it } from 'vitest';
import { parseDiagram } from '../../checker/history-diagram.js';
import { EXIT } from '../exit-codes.js';
import { availabilityOf, gapsOf } from '../monitor/availability.js';
import { renderEvents } from './files.js';
import { GROW, KILL, RECORD, SAMPLES, sample } from './fixtures.js';
import { renderHtml } from './html.js';
import type { RunRecord } from './run-record.js';
import { summarize } from './summary.js';
import { renderSummary, stripOf } from './terminal.js';
import { countBySecond, runsOf } from './timeline.js';
import { verdictOf } from './verdict.js';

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

  it('attributes an outage only to the fault that started it', () => {
    const throughout = { ...GROW, healedMs: 9_000 };
    const later = { ...KILL, beganMs: 4_500, healedMs: 6_000 };
    const { faults } = summarize({ ...RECORD, journal: { ...RECORD.journal, faults: [throughout, KILL, later] } });
    expect(faults.map(({ gap }) => gap && gap.toMs - gap.fromMs)).toEqual([250, 3_250, 250]);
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
    const page = renderSummary(RECORD, ['timeline: out/timeline.html']);
    expect(page).toContain('OK: no violations');
    expect(page).toContain('rerun: npm run chaos -- --time 10s --nemesis kill --seed 7');
    expect(page).toContain('operations: 3');
    expect(page).toMatch(/register +2 +0 +1 +0\.0 s/);
    expect(page).toMatch(/s2 +70\.0% +3\.3 s +██___█████/);
    expect(page).toMatch(/kill:one +1 +3\.3 s \(s2\) +1\.0 s/);
    expect(page).toMatch(/reshard +1 +0\.3 s \(s1\) +not applicable/);
    expect(page).toMatch(/members:drain +1 +0\.3 s \(s1\) +not applicable/);
    expect(page).toContain('clock: libfaketime is not installed');
    expect(page).toContain('timeline: out/timeline.html');
  });

  it('names the nemeses that never ran', () => {
    expect(renderSummary(RECORD, []).match(/\S+(?= +0 +- +never ran)/g)).toEqual(['kill:all']);
    expect(renderHtml(RECORD)).toContain('<h2>Never ran</h2>\n<pre>kill:all</pre>');
  });

  it('lists failures and truncates long lists', () => {
    const page = renderSummary({ ...RECORD, findings: new Array(20).fill(FINDING) }, []);
    expect(page).toContain('VIOLATION: a safety check failed');
    expect(page).toContain('register: key k is not linearizable');
    expect(page).toContain('… 12 more in the timeline');
    const late = { ...KILL, recoveredMs: null };
    expect(renderSummary({ ...RECORD, journal: { ...RECORD.journal, faults: [late] } }, [])).toContain('TIMED OUT');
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
    expect(html).toContain('longest outage 3.3 s (s2)');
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
    expect(renderSummary(nothing, [])).toContain('operations: 0');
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

describe('events.json', () => {
  it('uses snake_case field names', () => {
    const events = JSON.parse(renderEvents({ ...RECORD.journal, crashes: [CRASH], stalls: [STALL] }));
    expect(Object.entries<object[]>(events).map(([name, rows]) => [name, Object.keys(rows[0]!).join(' ')])).toEqual([
      ['faults', 'nemesis what lane began_ms healed_ms recovered_ms ended'],
      ['leaders', 'at_ms group leader term'],
      ['epochs', 'at_ms epoch shards'],
      ['notes', 'at_ms text'],
      ['crashes', 'at_ms text'],
      ['stalls', 'at_ms text'],
    ]);
  });
});
