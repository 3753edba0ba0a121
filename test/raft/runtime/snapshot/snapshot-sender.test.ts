/** Tests how a sender pages through an engine. */
import { expect, it } from 'vitest';
import type { ConfState, EngineRange, EngineRow } from '../../../../src/raft/index.ts';
import { index, term } from '../../../../src/raft/index.ts';
import { decodeSnapshotFrame, unpackRows } from '../../../../src/raft/runtime/snapshot/snapshot-codec.ts';
import { SnapshotSender } from '../../../../src/raft/runtime/snapshot/snapshot-sender.ts';
import { rowSource } from '../../../../src/raft/runtime/snapshot/snapshot-source.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';

const constantRows = { gte: Buffer.from('b'), lt: Buffer.from('c'), value: Buffer.from('same') };
const conf: ConfState = { voters: [], outgoing: [], learners: [], learnersNext: [], autoLeave: false };

it.each([1, 2, 3, 4])('sends the rows in and around a constant range, in pages of %i', async (pageRows) => {
  const rows = ['a1', 'a2', 'b1', 'b2', 'b3', 'b4', 'b5', 'c', 'c1'].map((key) => ({
    key: Buffer.from(key),
    value: key.startsWith('b') ? constantRows.value : Buffer.from(key),
  }));
  let keysOnly = 0;
  const range = async ({ gte, lt, limit, value }: EngineRange): Promise<EngineRow[]> => {
    const page = rows.filter(({ key }) => key.compare(gte) >= 0 && key.compare(lt) < 0).slice(0, limit);
    if (value !== undefined) keysOnly += page.length;
    return page.map((row) => ({ ...row, value: value ?? row.value }));
  };
  const received: EngineRow[] = [];
  await new Promise((done, failed) => {
    const sender: SnapshotSender = new SnapshotSender({
      ...{ group: 1, from: 1, to: { node: 'n2', replica: 2 }, stream: 1, leaderTerm: term(1) },
      meta: { index: index(1), term: term(1), conf },
      source: rowSource({ range, close: async () => {} }, { constantRows, checkRow: () => null }),
      job: { step: { rows: pageRows, bytes: 1_024 }, pace: async () => {}, hold: () => () => {}, cancel: () => {} },
      clock: new SimClock(new SimScheduler()),
      send: (_, bytes) => {
        const frame = decodeSnapshotFrame(bytes)!;
        if (frame.kind === 'rows') received.push(...unpackRows(frame.rows)!);
        queueMicrotask(() => sender.onFrame({ ...frame, kind: 'ack' }));
        return true;
      },
      cancelReason: () => null,
      advanced: () => {},
      failed,
      done,
    });
  });
  expect(received).toEqual(rows);
  expect(keysOnly).toBeGreaterThan(0);
});
