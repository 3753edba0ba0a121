/** Checks the kind and time of each reply of the Redis workload, that resending is safe, and the history of the data. */
import type { Call, CheckEnvironment, Checker } from '../calls.ts';
import { CLOSED, type Resend, type StepCall, type StepInput, UNEXPECTED } from './calls.ts';
import { RedisHistory } from './history.ts';
import { isWrite, Pipelines } from './pipelines.ts';
import { TimeLimit, type Wait } from './time-limit.ts';

interface RedisCheckEnvironment extends CheckEnvironment {
  /** How much the network, clock drift and the machine's load may add to a time limit. */
  readonly lateMs: number;
}

export function redisChecker(env: RedisCheckEnvironment): Checker {
  const history = new RedisHistory(new Pipelines(env.prefix).registers, env);
  const timeLimit = new TimeLimit();
  /** By client, the steps that it last sent together. */
  const attempts = new Map<string, { readonly calls: StepCall[]; readonly wait: Wait }>();

  function checkReply(call: StepCall, wait: Wait): void {
    const { name, callMs, returnMs, outcome, error, input } = call;
    if (error?.startsWith(UNEXPECTED)) env.fail(`${UNEXPECTED}${name} got ${error.slice(UNEXPECTED.length)}`, [call]);
    const [verb] = input.step.commands[0]!.args;
    if (verb === 'SELECT' && outcome !== 'committed') env.fail(`a SELECT failed: ${name} got ${error}`, [call]);
    wait.sinceMs = Math.max(wait.sinceMs, input.sinceMs);
    if (timeLimit.excessMs(wait, call) > env.lateMs)
      env.fail(`late reply: ${name} took ${(returnMs - callMs).toFixed(0)} ms`, [call]);
  }

  function observeStep(call: StepCall): void {
    const { client, node, input } = call;
    const { index, hasWrites, sinceMs } = input;
    if (index === 0) attempts.set(client, { calls: [], wait: { node, hasWrites, sinceMs } });
    const { calls, wait } = attempts.get(client)!;
    calls.push(call);
    if (call.error !== CLOSED) checkReply(call, wait);
    history.record(call);
  }

  function checkResend(calls: readonly StepCall[]): void {
    const first = calls[0]!;
    const write = calls.find(({ input, outcome }) => outcome !== 'rejected' && input.step.commands.some(isWrite));
    if (write === undefined) return;
    const reason = `${first.name} got ${first.error}, but ${write.name} is ${write.outcome}`;
    env.fail(`a resend applies a write twice: ${reason}`, [first, write]);
  }

  return {
    observe(call: Call<unknown, StepInput | Resend>) {
      if (call.input?.kind === 'step') observeStep(call as StepCall);
      if (call.input?.kind === 'event') checkResend(attempts.get(call.client!)!.calls);
    },
    finish: () => history.check(),
  };
}
