/**
 * Provides the result of PUBLISH in a script, which is the number of receivers. The script needs that number while it
 * runs, but its messages may be sent only after its writes have committed. So the script is first told 0. The receivers
 * are then counted with a *probe*, a message that is not delivered, and the script runs again if there are any.
 */

import type { Message, MessageBus } from '../../api/index.ts';
import { MAX_KEY_BYTES } from '../../api/limits/cluster-limits.ts';
import { confine } from '../keyspace/channels.ts';
import { audienceOf, type Snapshot } from '../keyspace/workspace.ts';
import type { Bytes } from '../protocol/reply.ts';
import type { Requester } from './jobs.ts';
import type { CompletedRun } from './step.ts';

/**
 * Returns a probe for each channel on which a script has published. Returns null if `known` has the counts for all of
 * those channels.
 */
export function probesOf({ results }: CompletedRun, known: Snapshot['receivers']): Map<Bytes, Message> | null {
  let probes: Map<Bytes, Message> | null = null;
  for (const { published = [] } of results) {
    for (const { message, replyAt } of published) {
      // This PUBLISH is not in a script. Its reply is filled in once the message has been sent.
      if (replyAt !== null) continue;
      // The probe keeps as much of the payload as a key can take. The payload of a keyspace notification can be a key,
      // and then only the subscribers that may read that key count as receivers.
      const probe = { ...message, payload: message.payload.slice(0, MAX_KEY_BYTES), isProbe: true };
      probes = (probes ?? new Map<Bytes, Message>()).set(audienceOf(message), probe);
    }
  }
  return probes !== null && [...probes.keys()].some((name) => !known?.has(name)) ? probes : null;
}

/** Has all nodes count the receivers of each probe. If that fails, the counts are 0. */
export async function countReceivers(
  bus: MessageBus,
  probes: ReadonlyMap<Bytes, Message>,
  { caller, allowance }: Requester,
): Promise<Map<Bytes, number>> {
  const messages = [...probes.values()].map((probe) => confine(probe, caller.principal));
  const counts = await bus.publish(messages, allowance.client);
  return new Map([...probes.keys()].map((name, i) => [name, counts.ok ? counts.value[i]! : 0]));
}
