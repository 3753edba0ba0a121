/** Changes the logs by other means than an append: deletions, which are allowed, and overwrites, which must be refused. */
import type { SeededRandom } from '../../../../seeded-random.ts';
import { entryKey } from '../../../api/data/log-keys.ts';
import { hasCode } from '../../../client/errors.ts';
import type { QuorateClient } from '../../../client/index.ts';
import { call } from '../calls.ts';
import type { Deletion, DeletionEnd, Input } from './history.ts';
import { DELETED, type LogSet } from './log-set.ts';

/** Logs a deletion of the entries below `before`, or of all entries. */
async function record(logs: LogSet, name: string, log: string, before: number | null, run: () => Promise<DeletionEnd>) {
  const input: Deletion = { kind: 'delete', log, before, last: logs.lastSeen.get(log)! };
  await call(logs.env, name, run, input);
}

export function trim(logs: LogSet, client: QuorateClient, log: string, before: number, force = false): Promise<void> {
  const key = Buffer.from(logs.keyOf(log));
  return record(logs, `trim ${log} before ${before}${force ? ' by force' : ''}`, log, before, async () => {
    let end: DeletionEnd = 'complete';
    const onHeld = (): void => {
      if (!force) end = 'held';
    };
    if (logs.hasLevel6) await client.log(key).trim(before, { force, onHeld });
    else await client.deleteRange({ start: entryKey(key, 0n), end: entryKey(key, BigInt(before)) });
    return end;
  });
}

/** Deletes entries whether or not they have been read. The log must be protected. */
export async function deleteUnread(logs: LogSet, client: QuorateClient, random: SeededRandom): Promise<void> {
  const key = logs.keyOf(DELETED);
  const log = client.log(key);
  const kind = random.pick(['log', 'prefix', 'trim'] as const);
  if (kind === 'log')
    return record(logs, `delete the log ${DELETED}`, DELETED, null, () => log.delete().then(() => 'complete'));
  if (kind === 'prefix')
    return record(logs, `delete the prefix of ${DELETED}`, DELETED, null, async () => {
      try {
        await client.deletePrefix(key);
        return 'counter deleted';
      } catch (error) {
        if (hasCode(error, 'log_protected')) return 'complete';
        throw error;
      }
    });
  // Leaves a consumer behind, which later trims must pass or stop at.
  const register = () => log.consume('idle', () => {}, { after: 'latest', follow: false });
  if (random.chance(0.3)) await call<void, Input>(logs.env, `add a consumer to ${DELETED}`, register, { kind: 'join' });
  await trim(logs, client, DELETED, logs.lastSeen.get(DELETED)! + random.int(0, 3), true);
}

/** Tries to change the counter, an entry or the next position. The log must be protected. */
export async function overwrite(logs: LogSet, client: QuorateClient, log: string, name: string, random: SeededRandom) {
  const counter = logs.keyOf(log);
  const position = Math.max(1, logs.lastSeen.get(log)! + random.int(-2, 1));
  const [description, write] = random.pick([
    ['put the counter', { op: 'put', key: counter, value: '0' }],
    ['decrement the counter', { op: 'incr', key: counter, by: -1 }],
    ['delete the counter', { op: 'delete', key: counter }],
    ...Array.from({ length: 2 }, () => {
      const key = String(entryKey(Buffer.from(counter), BigInt(position)));
      return [`put entry ${position}`, { op: 'put', key, value: name }] as const;
    }),
  ] as const);
  // With receipts on other shards, the log's shard is sometimes the home of the transaction, and sometimes not.
  const places = random.pick([null, null, [logs.tagOf(log)], [''], ['', 'x', 'y']]);
  const run = async (): Promise<void> => {
    if (places === null) {
      const [settled] = await client.batch([write]);
      if (settled.status === 'rejected') throw settled.reason;
      return;
    }
    const receipts = places.map(
      (place) => ({ op: 'put', key: `${logs.receipts}${place}/${name}`, value: '' }) as const,
    );
    await client.rawTxn({ success: [...receipts, write] });
  };
  const label = `${name} (${description} of ${log}${places === null ? '' : ' in a transaction'})`;
  await call<void, Input>(logs.env, label, run, { kind: 'overwrite', name });
}
