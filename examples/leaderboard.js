/** Ranks players by score. A list page is the state at one instant, so it shows each player once while scores change. */
import { startCluster } from 'quorate/embedded';

const cluster = await startCluster();
const { client } = cluster;

// Keys sort as bytes, so the score has a fixed width.
const rankKey = (player, score) => `ranking/${String(score).padStart(10, '0')}/${player}`;

/** Moves the player's entry in the ranking, in the same transaction that changes the score. */
const addPoints = (player, points) =>
  client.transact(async (tx) => {
    const old = (await tx.getJson(`scores/${player}`))?.value ?? 0;
    const score = old + points;
    tx.delete(rankKey(player, old));
    tx.putJson(rankKey(player, score), { player, score });
    tx.putJson(`scores/${player}`, score);
  });

async function top(limit) {
  const { items } = await client.listPageJson({ prefix: 'ranking/', reverse: true, limit });
  return items.map(({ value }) => value);
}

const players = ['ada', 'bob', 'cy', 'dee'];
await Promise.all(players.map((player) => addPoints(player, 0)));

for (let round = 0; round < 3; round++) {
  const scoring = Promise.all(players.map((player, i) => addPoints(player, 40 - 10 * i)));
  const listed = (await top(10)).map(({ player }) => player);
  console.log(`listed: ${listed.sort().join(', ')}`);
  await scoring;
}
await addPoints('dee', 70);
for (const [i, { player, score }] of (await top(3)).entries()) console.log(`${i + 1}. ${player} ${score}`);

await cluster.close();
