import { describe, expect, it } from 'vitest';
import { EntryKind, type Message, MessageType, NO_ENTRIES } from '../../../../src/raft/core/index.js';
import { decodeMessages, encodeMessages } from '../../../../src/raft/transport/index.js';
import { SimScheduler } from '../../../support/clock.js';
import type { RaftFilter } from '../../../support/network.js';
import { SimRandom } from '../../../support/random.js';
import { dropMessages } from '../../../support/transport/raft-frames.js';
import { Trace } from '../../common/trace.js';
import type { ReplicaView } from '../../invariants/invariant.js';
import { MessageDrop } from './message-drop.js';

const BARE = {
  from: 1,
  to: 2,
  term: 3,
  index: 4,
  logTerm: 3,
  commit: 4,
  entries: NO_ENTRIES,
  reject: false,
  hint: 0,
  context: 0,
  snapshot: null,
};
const messageOf = (type: MessageType, more: Partial<Message> = {}): Message => ({ ...BARE, type, ...more }) as Message;
const entry = { index: 5, term: 3, kind: EntryKind.Command, data: Buffer.from('x') };
const append = messageOf(MessageType.Append, { entries: [entry] as unknown as Message['entries'] });
const probe = messageOf(MessageType.Append);
const beat = messageOf(MessageType.Heartbeat);
const accepted = messageOf(MessageType.AppendResponse);
const rejected = messageOf(MessageType.AppendResponse, { reject: true });

const frameOf = (...messages: readonly (readonly [number, Message])[]): Uint8Array =>
  encodeMessages(messages.map(([group, message]) => ({ group: group as never, message })))[0]!;

function kindsIn(frame: Uint8Array | null): string[] {
  const found: string[] = [];
  if (frame !== null)
    decodeMessages(Buffer.from(frame), (group, { type, entries }) =>
      found.push(`${group}/${type}${entries.length > 0 ? '+' : ''}`),
    );
  return found;
}

const leader = (outgoing: readonly string[] = []): ReplicaView =>
  ({ node: 'n1', group: 1, replica: { conf: { outgoing } } }) as unknown as ReplicaView;

function setup(seed: number) {
  const scheduler = new SimScheduler();
  const log: string[] = [];
  let filter: RaftFilter | null = null;
  const messageDrop = new MessageDrop({
    scheduler,
    random: new SimRandom(seed),
    trace: new Trace(scheduler, false),
    nodes: ['n1', 'n2', 'n3'].map((id) => ({ id })),
    leaders: () => [leader()],
    writeAt: () => {},
    writeElsewhere: () => {},
    crash: (node) => log.push(`${node} crashes`),
    network: {
      filterRaft: (next) => {
        filter = next;
      },
      heal: () => log.push('heals'),
      isolate: (node) => log.push(`${node} is cut off`),
    },
  });
  const arrives = (from: string, to: string): string[] => {
    const frame = frameOf([1, append], [2, append], [1, probe], [1, beat], [1, accepted], [1, rejected]);
    return filter === null ? ['all'] : kindsIn(filter(frame, from, to));
  };
  return { scheduler, log, messageDrop, arrives };
}

describe('dropMessages', () => {
  it('removes only the matching messages of one group', () => {
    const frame = frameOf([1, append], [2, append], [1, beat]);
    const isAppend = ({ type }: Message): boolean => type === MessageType.Append;
    expect(kindsIn(dropMessages(frame, 1 as never, isAppend))).toEqual([
      `2/${MessageType.Append}+`,
      `1/${MessageType.Heartbeat}`,
    ]);
    expect(dropMessages(frame, 3 as never, isAppend)).toBe(frame);
    expect(dropMessages(frameOf([1, append]), 1 as never, isAppend)).toBeNull();
  });
});

describe('MessageDrop', () => {
  it('drops only the entries that follow a joint configuration, then deposes the leader', async () => {
    const { scheduler, log, messageDrop, arrives } = setup(1);
    expect(arrives('n1', 'n2')).toEqual(['all']);
    for (let i = 0; i < 20; i++) messageDrop.reconfigured(leader(['n2']));
    const { Append, Heartbeat, AppendResponse } = MessageType;
    const rest = [`2/${Append}+`, `1/${Append}`, `1/${Heartbeat}`, `1/${AppendResponse}`, `1/${AppendResponse}`];
    expect(arrives('n1', 'n2')).toEqual(rest);
    expect(arrives('n2', 'n1')).toHaveLength(6);
    await scheduler.runFor(100);
    expect(log).toEqual([]);
    await scheduler.runFor(10_000);
    expect(['n1 crashes', 'n1 is cut off,heals']).toContain(log.join());
    expect(arrives('n1', 'n2')).toEqual(['all']);
  });

  it('drops one message type to or from the leader', () => {
    const lost = new Set<string>();
    for (let seed = 1; seed <= 40; seed++) {
      const { messageDrop, arrives } = setup(seed);
      messageDrop.begin();
      lost.add(`${6 - arrives('n1', 'n2').length} from it, ${6 - arrives('n2', 'n1').length} to it`);
      messageDrop.end();
      expect(arrives('n1', 'n2')).toEqual(['all']);
    }
    // Entries, heartbeats or successful append responses are dropped; rejections still arrive.
    expect([...lost].sort()).toEqual(['0 from it, 1 to it', '1 from it, 0 to it']);
  });
});
