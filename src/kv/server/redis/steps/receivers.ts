/** Counts subscribers in advance: a script needs the result of PUBLISH, but messages are sent only after the commit. */

import type { Message, MessageBus } from '../../../api/index.js';
import { MAX_KEY_BYTES } from '../../../api/limits/cluster-limits.js';
import { confine } from '../keyspace/channels.js';
import { audienceOf, type Snapshot } from '../keyspace/workspace.js';
import type { Bytes } from '../protocol/reply.js';
import type { Requester } from './jobs.js';
import type { CompletedRun } from './step.js';

/** Returns a probe for each channel that a script has published on, or null if all have been counted already. */
export function probesOf({ results }: CompletedRun, known: Snapshot['receivers']): Map<Bytes, Message> | null {
  let probes: Map<Bytes, Message> | null = null;
  for (const { published = [] } of results) {
    for (const { message, replyAt } of published) {
      if (replyAt !== null) continue;
      // The payload of a notification is a key, which decides who may receive it.
      const probe = { ...message, payload: message.payload.slice(0, MAX_KEY_BYTES), isProbe: true };
      probes = (probes ?? new Map<Bytes, Message>()).set(audienceOf(message), probe);
    }
  }
  return probes !== null && [...probes.keys()].some((name) => !known?.has(name)) ? probes : null;
}

export async function countReceivers(
  bus: MessageBus,
  probes: ReadonlyMap<Bytes, Message>,
  { caller, allowance }: Requester,
): Promise<Map<Bytes, number>> {
  const messages = [...probes.values()].map((probe) => confine(probe, caller.principal));
  const counts = await bus.publish(messages, allowance.client);
  return new Map([...probes.keys()].map((name, i) => [name, counts.ok ? counts.value[i]! : 0]));
}
