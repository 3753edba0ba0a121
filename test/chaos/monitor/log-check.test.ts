import { appendFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { Journal } from '../../../src/kv/chaos/monitor/journal.ts';
import { LogCheck } from '../../../src/kv/chaos/monitor/log-check.ts';
import { NodeLogs } from '../../../src/kv/chaos/testbed/node-logs.ts';
import type { LocalNode } from '../../../src/kv/chaos/testbed/process-cluster.ts';
import { EngineCorruptError } from '../../../src/kv/storage/engine/errors.ts';

/** Returns a function that appends text to the log of a node, and returns all violations so far. */
function follow(damaged: readonly string[] = [], damagedTables: readonly string[] = []) {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-logs-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const nodes = ['n1', 'n2'].map((id) => ({ id, logFile: join(directory, id) }) as LocalNode);
  for (const { id, logFile } of nodes) writeFileSync(logFile, `node ${id} listening\n`);
  const [logs, journal] = [new NodeLogs(() => nodes), new Journal(Date.now, () => undefined)];
  new LogCheck({ logs, damaged: new Set(damaged), damagedTables: new Set(damagedTables) }, journal);
  return (node: string, text: string) => {
    appendFileSync(join(directory, node), text);
    logs.poll();
    return journal.violationsOf('raft');
  };
}

const led = (node: string, leader: string, term: number) =>
  `${JSON.stringify({ node, event: 'leader_changed', group: 's1', leader, term, msg: '' })}\n`;
const stopped = (node: string) =>
  `${JSON.stringify({ node, group: 's1', msg: 'replica has diverged and has stopped: lost entry 7' })}\n`;

it('reports two leaders of one term', () => {
  const log = follow();
  expect(log('n1', led('n1', 'n1', 2) + led('n1', 'n2', 3))).toEqual([]);
  expect(log('n2', led('n2', 'n1', 2))).toEqual([]);
  expect(log('n2', led('n2', 'n1', 3))).toEqual(['s1 in term 3 had two leaders, n2 and n1']);
});

it('reports a replica that stops, unless a fault has damaged its node', () => {
  const log = follow(['n1']);
  expect(log('n1', stopped('n1'))).toEqual([]);
  expect(log('n2', stopped('n2').slice(0, 20))).toEqual([]);
  expect(log('n2', stopped('n2').slice(20))).toEqual([expect.stringMatching(/^s1 on n2, .*lost entry 7$/)]);
});

it('accepts a bad block, and nothing else, on a node whose tables were corrupted before its repair', () => {
  const log = follow([], ['n1']);
  const msg = `replica is damaged and has stopped: ${new EngineCorruptError('g1-2', 'block checksum mismatch').message}`;
  expect(log('n1', `${JSON.stringify({ node: 'n1', group: 's1', msg })}\n`)).toEqual([]);
  expect(log('n1', stopped('n1'))).toHaveLength(1);
  expect(log('n2', `${JSON.stringify({ node: 'n2', group: 's1', msg })}\n`)).toHaveLength(2);
});
