/**
 * Allows each user at most three logins at once. Each login is a key that expires by itself.
 *
 * Two servers could both count two logins and then add one. The count is therefore part of the transaction, which
 * commits only if the range has not changed since.
 */
import { randomUUID } from 'node:crypto';
import { startCluster } from 'quorate/embedded';

const cluster = await startCluster();
const { client } = cluster;

// The hash tag keeps a user's keys on one shard. Encoding the name keeps it from reaching into another user's keys.
const folderOf = (user) => `users/{${encodeURIComponent(user)}}/`;

/** Returns the key of the new login, or null if the user has too many. */
function logIn(user) {
  const prefix = `${folderOf(user)}logins/`;
  return client.transact(async (tx) => {
    if ((await tx.count({ prefix })) >= 3) return null;
    const login = prefix + randomUUID();
    tx.put(login, '', { ttl: '30m' });
    return login;
  });
}

const logOut = (login) => client.delete(login);

const logins = (await Promise.all(Array.from({ length: 8 }, () => logIn('ada')))).filter(Boolean);
console.log(`ada: ${logins.length} of 8 concurrent logins accepted`);
console.log(`bob: ${(await logIn('bob')) ? 'accepted' : 'rejected'}`);
await logOut(logins[0]);
console.log(`ada, after a logout: ${(await logIn('ada')) ? 'accepted' : 'rejected'}`);
console.log(`ada, once more: ${(await logIn('ada')) ? 'accepted' : 'rejected'}`);

await cluster.close();
