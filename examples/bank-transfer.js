/** Moves money between accounts on different shards. The total is the same in every snapshot, even while resharding. */
import { startCluster } from 'quorate/embedded';

const cluster = await startCluster();
const { client } = cluster;

const transfer = (from, to, amount) =>
  client.transact(async (tx) => {
    const account = await tx.getJson(from);
    if (account.value < amount) return 'insufficient funds';
    tx.incr(from, -amount);
    tx.incr(to, amount);
    return 'done';
  });

const accounts = ['accounts/ada', 'accounts/bob', 'accounts/cy', 'accounts/dee'];
await Promise.all(accounts.map((account) => client.putJson(account, 100)));

const resharding = cluster.reshard(3);
for (let round = 0; round < 3; round++) {
  const transfers = Promise.all(accounts.map((from, i) => transfer(from, accounts.at(i - 1), 5 * (i + 1))));
  const balances = await client.snapshot(accounts);
  const total = balances.reduce((sum, { value }) => sum + Number(value), 0);
  console.log(`total: ${total}`);
  await transfers;
}
console.log(`ada has ${(await client.getJson('accounts/ada')).value}`);
console.log(await transfer('accounts/ada', 'accounts/bob', 1_000));

await resharding;
await cluster.close();
