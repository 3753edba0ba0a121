/** Transfers between accounts on different shards. All start at zero, so every read-only transaction must sum to zero. */
import type { GetResult, QuorateClient } from '../../src/kv/client/index.js';
import { type ClientWorkload, call, type Environment, keysOf, retryOptions } from './workload.js';

const balanceOf = (account: GetResult | null | undefined): number => Number(account?.value.toString() ?? 0);

export function bank(env: Environment): ClientWorkload {
  const accounts = keysOf(env, 6);

  async function audit(client: QuorateClient): Promise<number[]> {
    const balances = (await client.snapshot(accounts)).map(balanceOf);
    const total = balances.reduce((sum, balance) => sum + balance);
    if (total !== 0) env.fail(`the balances ${balances.join(', ')} add up to ${total}, not 0`);
    return balances;
  }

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

  return {
    async step(client, random) {
      if (random.chance(0.35)) return void (await call(env, 'audit', () => audit(client)));
      const [from, to] = random.shuffle(accounts) as [string, string];
      const amount = random.int(1, 3);
      await call(env, `transfer ${amount} from ${from} to ${to}`, async () => {
        const txn = random.chance(0.5)
          ? client.txn().incr(from, -amount).incr(to, amount)
          : await conditionalTransfer(client, { [from]: -amount, [to]: amount });
        return (await txn.commit(retryOptions(random))).succeeded;
      });
    },
    finish: async (client) => void (await audit(client)),
  };
}
