/** Transfers between accounts on different shards. All start at zero, so every snapshot of them must sum to zero. */

import type { SeededRandom } from '../../../seeded-random.ts';
import { hasCode } from '../../client/errors.ts';
import type { GetResult, ListedKey, QuorateClient } from '../../client/index.ts';
import {
  type Call,
  type CheckEnvironment,
  type Checker,
  call,
  checkErrorCode,
  type Environment,
  keysOf,
  required,
  retryOptions,
  SNAPSHOT_ERRORS,
} from './calls.ts';
import type { Workload, WorkloadRun } from './workload.ts';

const AUDITS = 3;

/** The input of a call whose result has the balances of all accounts at one instant, unless it is a short page. */
interface Audit {
  readonly kind: 'transaction' | 'list' | 'snapshot';
}

/** Whether a transfer was applied, or the balances that `transact` should not have reported. */
type TransferResult = boolean | { readonly inconsistent: string };

const balanceOf = (account: Pick<GetResult | ListedKey, 'value'> | null | undefined): number =>
  Number(account?.value?.toString() ?? 0);

export function bank(env: Environment): WorkloadRun {
  const accounts = keysOf(env, 6);

  function audit(client: QuorateClient) {
    const run = async () => (await client.snapshot(accounts)).map(balanceOf);
    return call(env, 'read all balances', run, { kind: 'transaction' } satisfies Audit);
  }

  /** A page with a cursor has ended early, before a key that stayed locked, and lacks some accounts. */
  async function auditByList(client: QuorateClient, random: SeededRandom) {
    const { items, cursor } = await client.listPage({ prefix: env.prefix, reverse: random.chance(0.5) });
    return cursor === null ? items.map(balanceOf) : 'short page';
  }

  /** Reads a snapshot in several pages. The pause lets transfers commit between them. */
  const auditInSnapshot = (client: QuorateClient, random: SeededRandom) =>
    client.view({ prefix: env.prefix }, async (view) => {
      const balances: number[] = [];
      for await (const account of view.list({ pageSize: 2, reverse: random.chance(0.5) }))
        if (balances.push(balanceOf(account)) === 2) await env.sleep(random.int(0, 30));
      return balances;
    });

  /** Reads each account separately and writes it under a condition. An empty account is deleted. */
  async function conditionalTransfer(client: QuorateClient, changes: Record<string, number>) {
    const txn = client.txn();
    for (const [key, change] of Object.entries(changes)) {
      const account = await client.get(key);
      const balance = balanceOf(account) + change;
      txn.ifRevision(key, account?.revision ?? null);
      if (balance === 0) txn.delete(key);
      else txn.put(key, String(balance));
    }
    return txn;
  }

  /** Throws after reads that do not add up, which `transact` must turn into a retry. */
  const checkedTransfer = (client: QuorateClient, from: string, to: string, amount: number) =>
    client
      .transact(
        async (tx) => {
          const balances = (await Promise.all(accounts.map((key) => tx.get(key)))).map(balanceOf);
          if (balances.reduce((sum, balance) => sum + balance) !== 0) throw new RangeError(balances.join(', '));
          tx.incr(to, amount);
          const left = balances[accounts.indexOf(from)]! - amount;
          if (left === 0) tx.delete(from);
          else tx.put(from, String(left));
          return true;
        },
        { timeoutMs: 3_000 },
      )
      .catch((error: unknown) => {
        if (error instanceof RangeError) return { inconsistent: error.message };
        if (!hasCode(error, 'precondition_failed')) throw error;
        return false;
      });

  return {
    async step(client, random) {
      if (random.chance(0.4)) {
        // Repeats, so that some read falls between the commits of a transfer that started at the same time.
        for (let i = 0; i < AUDITS; i++) {
          const kind = random.pick<Audit['kind']>(['transaction', 'transaction', 'list', 'list', 'snapshot']);
          if (kind === 'transaction') await audit(client);
          else if (kind === 'list') await call(env, 'list all balances', () => auditByList(client, random), { kind });
          else await call(env, 'list all balances in a snapshot', () => auditInSnapshot(client, random), { kind });
        }
        return;
      }
      const [from, to] = random.shuffle(accounts) as [string, string];
      const amount = random.int(1, 3);
      await call(env, `transfer ${amount} from ${from} to ${to}`, async (): Promise<TransferResult> => {
        if (random.chance(0.2)) return checkedTransfer(client, from, to, amount);
        const txn = random.chance(0.5)
          ? client.txn().incr(from, -amount).incr(to, amount)
          : await conditionalTransfer(client, { [from]: -amount, [to]: amount });
        return (await txn.commit(retryOptions(random))).succeeded;
      });
    },
    finish: async (client) => void required(await audit(client)),
  };
}

export const bankChecker = (env: CheckEnvironment): Checker => ({
  observe(call) {
    const { input, result } = call as Call<number[] | 'short page' | TransferResult, Audit>;
    checkErrorCode(env, call, input?.kind === 'snapshot' ? SNAPSHOT_ERRORS : []);
    if (typeof result === 'object' && 'inconsistent' in result)
      env.fail(`transact reported inconsistent balances: ${result.inconsistent}`, [call]);
    if (input === undefined || !Array.isArray(result)) return;
    const total = result.reduce((sum, balance) => sum + balance, 0);
    if (total !== 0)
      env.fail(`in a ${input.kind}, the balances ${result.join(', ')} add up to ${total}, not 0`, [call]);
  },
  finish() {},
});

export const BANK: Workload = {
  name: 'bank',
  description: 'transfers across shards; the total must stay constant',
  start: bank,
  checker: bankChecker,
};
