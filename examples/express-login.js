/** Keeps Express logins in Quorate, so that every web server sees them and they expire without a cleanup job. */
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { callbackify } from 'node:util';
import express from 'express';
import session from 'express-session';
import { startCluster } from 'quorate/embedded';

const cluster = await startCluster();
const { client } = cluster;

class QuorateStore extends session.Store {
  get = callbackify(async (id) => (await client.getJson(`logins/${id}`))?.value);
  set = callbackify((id, login) => client.putJson(`logins/${id}`, login, { ttl: '30m' }));
  touch = callbackify((id) => client.touch(`logins/${id}`, '30m'));
  destroy = callbackify((id) => client.delete(`logins/${id}`));
}

const app = express();
app.use(session({ store: new QuorateStore(), secret: randomUUID(), resave: false, saveUninitialized: false }));
app.post('/login/:user', (request, response) => {
  request.session.user = request.params.user; // A real application checks credentials first.
  response.send('logged in');
});
app.get('/me', (request, response) => response.send(request.session.user ?? 'nobody'));
app.post('/logout', (request, response, next) => {
  request.session.destroy((error) => (error ? next(error) : response.send('logged out')));
});
const server = app.listen(0, '127.0.0.1');
await once(server, 'listening');

let cookie = '';
async function visit(method, path) {
  const response = await fetch(`http://127.0.0.1:${server.address().port}${path}`, { method, headers: { cookie } });
  cookie = response.headers.get('set-cookie') ?? cookie;
  console.log(`${path}: ${await response.text()}`);
}

await visit('POST', '/login/ada');
await cluster.stopNode('n1');
await visit('GET', '/me');
await visit('POST', '/logout');
await visit('GET', '/me');

server.close();
await cluster.close();
