/** Groups that have been at work for long: at 10,000 writes a second an index outgrows 30 bits on the second day, 32 on the fifth. */
import { describe, expect, it } from 'vitest';
import { index, MessageType, RaftCore, term } from '../../../src/raft/core/index.js';
import { entry, message, options } from './lone-core.js';

/** Its log is compacted up to `base`; entries of these terms follow. */
const replica = (id: number, base: number, terms: readonly number[]): RaftCore =>
  new RaftCore(
    options({
      id,
      hardState: { term: term(3), vote: 0, commit: index(base) },
      compacted: { index: index(base), term: term(1) },
      applied: index(base),
      entries: terms.map((t, i) => entry(base + 1 + i, t)),
    }),
  );

/** Until nobody has anything more to say. */
function talk(cores: readonly RaftCore[]): void {
  while (cores.some((core) => core.hasReady())) {
    for (const core of cores) {
      const { seq, messages, messagesAfterAppend } = core.ready();
      if (seq > 0) core.persisted(seq);
      for (const sent of [...messages, ...messagesAfterAppend]) cores[sent.to - 1]?.step(sent);
    }
  }
}

describe.each([100, 2 ** 30, 2 ** 31 - 2, 2 ** 32 - 2, 2 ** 52])('after %d entries', (base) => {
  it.each([
    ['is behind', [1]],
    ['has entries of a deposed leader', [1, 2, 2, 2, 2, 2]],
  ])('a follower that %s gets the log of a new leader', (_, terms) => {
    const cores = [replica(1, base, [1, 1, 3, 3]), replica(2, base, terms)];
    cores[0]!.campaign();
    talk(cores);
    for (const core of cores) {
      expect(core.entriesFrom(index(base + 1), 1_000).map(({ term }) => term)).toEqual([1, 1, 3, 3, 4]);
      expect(core.commit).toBe(base + 5);
    }
  });

  it('a refusal names the last entry that may match', () => {
    const core = replica(1, base, [1, 1, 2, 2]);
    core.step(message(MessageType.Append, 2, 3, { index: index(base + 4), logTerm: term(1) }));
    const { messages, messagesAfterAppend } = core.ready();
    expect([...messages, ...messagesAfterAppend]).toMatchObject([{ reject: true, hint: base + 2, logTerm: 1 }]);
  });
});
