/** Sends the messages of steps that have taken effect. */
import type { MessageBus } from '../../api/index.ts';
import { confine } from '../keyspace/channels.ts';
import { errorReply, type Reply } from '../protocol/reply.ts';
import type { Requester } from '../steps/jobs.ts';
import type { StepResult } from '../steps/step.ts';

/** Returns the results with the number of receivers as the reply of each PUBLISH, except in scripts. */
export async function publish(
  bus: MessageBus,
  results: readonly StepResult[],
  { caller, allowance }: Requester,
): Promise<StepResult[]> {
  const messages = results.flatMap(({ published = [] }) =>
    published.map(({ message }) => confine(message, caller.principal)),
  );
  const sent = await bus.publish(messages, allowance.client);
  let next = 0;
  return results.map((result) => {
    let { reply } = result;
    const elements = result.published !== undefined && Array.isArray(reply) ? [...reply] : null;
    for (const { replyAt } of result.published ?? []) {
      const count: Reply = sent.ok ? sent.value[next++]! : errorReply(sent.error);
      if (replyAt === null) continue;
      if (elements !== null) elements[replyAt] = count;
      reply = elements ?? count;
    }
    return { ...result, reply };
  });
}
