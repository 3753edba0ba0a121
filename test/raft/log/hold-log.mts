/** A child process that appends to the log in argv[2] until killed, printing each durable index. */
import { EntryKind, index, openLogStorage, term } from '../../../src/raft/index.ts';

const log = await openLogStorage({
  directory: process.argv[2]!,
});
const conf = { voters: [], outgoing: [], learners: [], learnersNext: [], autoLeave: false };
const snapshot = { index: index(0), term: term(0), conf, engine: 'held' };
await log.append({ group: 1, hardState: null, snapshot, entries: [] });
for (let at = 1; ; at++) {
  const entries = [{ term: term(1), index: index(at), kind: EntryKind.Command, data: Buffer.from(`entry ${at}`) }];
  await log.append({ group: 1, hardState: null, snapshot: null, entries });
  process.stdout.write(`${at}\n`);
}
