/** Elects one of two workers. When the leader dies, the other takes over and the old leader's writes are rejected. */

import { startCluster } from 'quorate/embedded';
import { QuorateClient } from 'quorate-client';

const cluster = await startCluster();

async function becomeLeader(name) {
  const client = new QuorateClient({ endpoints: cluster.endpoints });
  const leadership = await client.election('leaders/scheduler').campaign(name, { ttl: '3s' });
  console.log(`${name} leads`);
  leadership.signal.addEventListener('abort', () => console.log(`${name} stops working`));
  return { name, client, leadership };
}

async function schedule({ name, leadership }) {
  const { succeeded } = await cluster.client.txn().ifHeld(leadership).put('schedule', `by ${name}`).commit();
  console.log(`write by ${name}: ${succeeded ? 'accepted' : 'rejected'}`);
}

const ada = await becomeLeader('ada');
const standby = becomeLeader('bob');
await schedule(ada);

ada.client.close(); // Like a crash: renewal stops and the lock expires.
const bob = await standby;
console.log(`the fencing token rose: ${bob.leadership.token > ada.leadership.token}`);
await schedule(ada);
await schedule(bob);

await bob.leadership.release();
bob.client.close();
await cluster.close();
