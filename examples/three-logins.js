/**
 * Allows each user at most three logins at once. Each login is a key that expires by itself.
 *
 * Counting the keys and then adding one is not enough: two servers could both count two. A transaction cannot compare
 * a range, so every login also writes the user's guard key, and commits only if nobody has since its count.
 */
import { randomUUID } from 'node:crypto';
import { startCluster } from 'quorate/embedded';

const cluster = await startCluster();
const { client } = cluster;

// The hash tag keeps a user's keys on one shard. Encoding the name keeps it from reaching into another user's keys.
const folderOf = (user) => `users/{${encodeURIComponent(user)}}/`;

/** Returns the key of the new login, or null if the user has too many. */
function logIn(user) {
  const [guard, prefix] = [`${folderOf(user)}guard`, `${folderOf(user)}logins/`];
  return client.transact(async (tx) => {
    // Read the guard first, so that it changes with any login that the list misses.
    await tx.get(guard);
    let logins = 0;
    for await (const _ of client.list({ prefix, keysOnly: true })) logins++;
    if (logins >= 3) return null;
    const login = prefix + randomUUID();
    tx.put(login, '', { ttl: '30m' });
    // The guard has no TTL. If it vanished again, a transaction that had found it missing would notice no change.
    tx.put(guard, '');
    return login;
  });
}

// A logout or an expiry can only lower the count, so neither needs the guard.
const logOut = (login) => client.delete(login);

const logins = (await Promise.all(Array.from({ length: 8 }, () => logIn('ada')))).filter(Boolean);
console.log(`ada: ${logins.length} of 8 concurrent logins accepted`);
console.log(`bob: ${(await logIn('bob')) ? 'accepted' : 'rejected'}`);
await logOut(logins[0]);
console.log(`ada, after a logout: ${(await logIn('ada')) ? 'accepted' : 'rejected'}`);
console.log(`ada, once more: ${(await logIn('ada')) ? 'accepted' : 'rejected'}`);

await cluster.close();
