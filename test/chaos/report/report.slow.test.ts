/** Tests reporting at the maximum run length. */
import { describe, expect, it } from 'vitest';
import { parseDiagram } from '../../checker/history-diagram.js';
import { RECORD, sample } from './fixtures.js';
import { renderHtml } from './html.js';
import { renderSummary } from './terminal.js';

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
    expect(renderSummary(record, [])).toContain('operations: 172800');
    expect(renderHtml(record)).toContain('</html>');
  });
});
