/** Filters the messages in a Raft frame, for faults that drop only some of them. */
import { type Append, type GroupId, type Message, MessageType } from '../../../src/raft/index.ts';
import { decodeMessages, encodeMessages, type GroupMessage } from '../../../src/raft/transport/index.ts';

/** Removes the group's matching messages from the frame. Returns null if no message remains. */
export function dropMessages(
  frame: Uint8Array,
  group: GroupId,
  isLost: (message: Message) => boolean,
): Uint8Array | null {
  const kept: GroupMessage[] = [];
  let lost = 0;
  decodeMessages(Buffer.from(frame), (of, message) => {
    if (of === group && isLost(message)) lost++;
    else kept.push({ group: of, message });
  });
  if (lost === 0) return frame;
  return kept.length === 0 ? null : encodeMessages(kept, Number.POSITIVE_INFINITY)[0]!;
}

export const hasEntries = (message: Message): message is Append =>
  message.type === MessageType.Append && message.entries.length > 0;
