/** Uses every page of the web console in Chromium on a real, secure cluster. The tests run in order and share it. */
import { describe, expect, it, onTestFinished } from 'vitest';
import { findingOf } from '../../src/kv/api/admin/findings.ts';
import {
  COLLECTION_CONTENT_TYPES,
  type CollectionType,
  encodeItems,
} from '../../src/kv/api/format/collection-codec.ts';
import type { ClusterView, StatsView } from '../../src/kv/client/index.ts';
import { HAS_CHROMIUM } from './support/browser.ts';
import { client, cluster, expectAccessible, tab, useConsole, visit } from './support/console-fixture.ts';
import { startCluster } from './support/embedded.ts';

const PAGES = [
  'Overview',
  'Keys',
  'Sizes',
  'Locks',
  'Nodes',
  'Shards',
  'Resharding',
  'Hot spots',
  'Events',
  'Roles and tokens',
];

describe.skipIf(!HAS_CHROMIUM)('the web console', () => {
  useConsole();
  const navigation = () => tab.labelled('Pages').getByRole('link').allTextContents();
  const stored = async (key: string) => (await client.get(key))?.value.toString();

  it('lists keys in descending order, and counts them', async () => {
    await visit('keys?prefix=bulk/');
    const list = tab.labelled('Key list');
    await list.getByRole('button', { name: 'Descending' }).click();
    await list.getByRole('link', { name: '999' }).waitFor();
    await list.getByRole('button', { name: 'Count' }).click();
    await list.getByRole('button', { name: '1,000 keys' }).waitFor();
    await expectAccessible();
  });

  it('asks before leaving the editor with an unsaved value', async () => {
    await visit('keys');
    await tab.press('New key');
    await tab.labelled('Value').fill('draft');
    const leave = (choice: 'accept' | 'dismiss') =>
      Promise.all([tab.page.waitForEvent('dialog').then((dialog) => dialog[choice]()), tab.link('Nodes').click()]);
    await leave('dismiss');
    await tab.page.waitForURL(/new=true/);
    expect(await tab.labelled('Value').inputValue()).toBe('draft');
    await leave('accept');
    await tab.sees('Select a node');
  });

  it('explains a TTL without a unit, and returns the focus when the editor closes', async () => {
    await visit('keys?key=bulk/1');
    await tab.press('Edit');
    await tab.labelled('TTL').fill('60');
    await tab.press('Save');
    expect.soft(await tab.page.getByRole('alert').textContent()).toContain('a whole number with a unit');
    await tab.press('Discard');
    expect(await tab.page.locator(':focus').allTextContents()).toEqual(['Edit']);
  });

  it('does not overwrite a concurrent change, even one that it has not heard of', async () => {
    tab.provoked = /412/;
    await client.put('app/shared', 'first');
    await visit('keys?key=app/shared');
    await tab.press('Edit');
    await tab.labelled('Value').fill('mine');
    await tab.page.route('**/v1/kv/app/shared*', async (route) => {
      if (route.request().method() === 'PUT') await client.put('app/shared', 'theirs');
      await route.continue();
    });
    await tab.press('Save');
    await tab.sees('theirs');
    await tab.page.unrouteAll({ behavior: 'wait' });
    await expectAccessible();
    expect(await stored('app/shared')).toBe('theirs');
    await tab.press('Keep my version', 'Save');
    await tab.button('Edit').waitFor();
    expect(await stored('app/shared')).toBe('mine');
  });

  it('shows hostile keys and values as text, and keeps them from running when opened directly', async () => {
    const script = `sessionStorage.setItem('ran', 1)`;
    const name = `"><img src=x onerror="${script}">#?&%`;
    const value = `<svg xmlns="http://www.w3.org/2000/svg"><script>${script}</script></svg>`;
    await client.put(`evil/${name}`, value, { contentType: 'text/html' });
    await client.put('evil/image', value, { contentType: 'image/svg+xml' });
    await client.put(Buffer.from('evil/\xff', 'latin1'), Buffer.from([0, 0xfe, 0xff]));
    await visit('keys?prefix=evil/');
    await tab.link(name).click();
    await tab.sees(value, `evil/${name}`);
    await tab.link('\\xff').click();
    await tab.sees('00 fe ff');
    expect(tab.errors).toEqual([]);

    tab.provoked = /sandbox|Trusted|favicon/;
    await expect(tab.page.evaluate(`document.body.innerHTML = '<b>'`)).rejects.toThrow('TrustedHTML');
    await tab.page.setExtraHTTPHeaders({ Authorization: `Bearer ${cluster.access.token}` });
    for (const key of [name, 'image']) {
      expect((await tab.page.goto(`/v1/kv/evil/${encodeURIComponent(key)}`))?.status()).toBe(200);
    }
    await tab.page.goto('/ui/');
    expect(await tab.page.evaluate('Object.keys(sessionStorage)')).toEqual(['quorate.token']);
  });

  it('shows collections as tables, and edits only their TTL', async () => {
    const put = (key: string, type: CollectionType, value: string) =>
      client.put(`redis/0/${key}`, Buffer.from(value, 'latin1'), { contentType: COLLECTION_CONTENT_TYPES[type] });
    const long = Buffer.from(`a${'é'.repeat(50_000)}`).toString('latin1');
    const hash = encodeItems(['name', 'Ada', '\xff\r\n', '', 'long', long]);
    await put('user', 'hash', hash);
    await put('many', 'set', encodeItems(Array.from({ length: 50_000 }, (_, i) => `m${i}`)));
    await put('queue', 'list', encodeItems(['a', 'a']));
    await put('ranks', 'zset', encodeItems(['Ada', '1.5']));
    await put('broken', 'hash', '4:name,9:Ada,');
    const cells = () => tab.page.getByRole('cell').allTextContents();

    await visit('keys?prefix=redis/0/&key=redis/0/user');
    await tab.sees('A hash with 3 fields');
    expect(await cells()).toEqual([
      'name',
      'Ada',
      '\\xff\\x0d\\x0a',
      'empty',
      'long',
      expect.stringMatching(/^aé{511}… /),
    ]);
    await expectAccessible();
    await tab.button('Edit').click();
    await tab.labelled('TTL').fill('1h');
    expect(await tab.page.locator('textarea').count()).toBe(0);
    await tab.button('Save').click();
    await tab.button('Edit').waitFor();
    expect((await client.get('redis/0/user'))?.expiresInMs).toBeTypeOf('number');
    expect(await client.get('redis/0/user')).toMatchObject({
      value: Buffer.from(hash, 'latin1'),
      contentType: COLLECTION_CONTENT_TYPES.hash,
    });

    await tab.link('many Set').click();
    await tab.sees('A set with 50,000 members');
    expect(await cells()).toHaveLength(100);

    await tab.link('queue List').click();
    await tab.sees('A list with 2 elements');
    expect(await cells()).toEqual(['0', 'a', '1', 'a']);
    await tab.link('ranks Sorted set').click();
    await tab.sees('A sorted set with 1 member');
    expect(await cells()).toEqual(['Ada', '1.5']);

    await tab.link('broken Hash').click();
    await tab.sees('but not its format');
    await tab.button('Edit').click();
    await tab.button('Save').click();
    await tab.sees('The value is not a valid hash');
  });

  it('offers a prefix token only its keys, until it is revoked', async () => {
    await client.admin.putRole('reader', [{ prefix: 'bulk/', access: 'read' }]);
    const { id, token } = await client.admin.createToken({ name: 'reader', roles: ['reader'] });
    await visit('', token);
    for (const link of ['bulk/', 'Next page', '200']) await tab.link(link).click();
    await tab.sees('xxxx');
    expect(await navigation()).toEqual(['Keys', 'Sizes', 'Locks']);
    expect(await tab.button('Edit').or(tab.button('New key')).count()).toBe(0);
    expect(tab.errors).toEqual([]);
    tab.provoked = /401/;
    await client.admin.revokeToken(id);
    await tab.sees('expired or was revoked');
  });

  it('names the key that transactions wait for', async () => {
    const order = (i: number) =>
      client.rawTxn({ success: [`bulk/${i}`, 'stock'].map((key) => ({ op: 'put', key, value: 'x' })) });
    await expect
      .poll(
        async () => {
          await Promise.all(Array.from({ length: 32 }, (_, i) => order(i)));
          return (await client.admin.hot()).contended_keys[0]?.key;
        },
        { timeout: 60_000 },
      )
      .toBe('stock');
    await visit('load');
    await tab.page.getByText('Sustained').click();
    await tab.page.getByRole('table').filter({ hasText: 'Waits/s' }).getByRole('link', { name: 'stock' }).waitFor();
    await expectAccessible();
  });

  it('offers a monitor token no keys and no actions', async () => {
    await visit('keys', (await client.admin.createToken({ name: 'monitor', roles: ['monitor'] })).token);
    await tab.sees('may not read the keys');
    expect(await navigation()).toEqual(
      PAGES.filter((name) => !['Keys', 'Sizes', 'Locks', 'Roles and tokens'].includes(name)),
    );
    await tab.page.goto('/ui/#/access');
    await tab.sees('it needs the admin role');
    for (const [page, text] of Object.entries({
      Nodes: 'Certificate expires',
      Resharding: 'No plans',
      'Hot spots': 'No hot keys',
    })) {
      await tab.link(page).click();
      await tab.sees(text);
      expect(await tab.page.getByRole('button', { name: /Drain|Transfer|Preview/ }).count()).toBe(0);
    }
  });

  it('manages roles and tokens, and warns before the own token is revoked', async () => {
    await tab.page.context().grantPermissions(['clipboard-read', 'clipboard-write']);
    await visit('access');
    const inRow = (row: RegExp, name: string) => tab.page.getByRole('row', { name: row }).getByRole('button', { name });
    await tab.press('New role', 'Add grant');
    const fields = { Name: 'admin', 'Prefix 1': 'shop/', 'Prefix 2': '\\xff', 'In flight (MiB)': '0.5', Watches: '0' };
    for (const [label, text] of Object.entries(fields)) await tab.labelled(label).fill(text);
    await tab.labelled('Access 1').selectOption('readwrite');
    await tab.press('Create role');
    await tab.sees('The role admin already exists');
    await expectAccessible();
    await tab.labelled('Name').fill('shop');
    await tab.press('Create role');
    await inRow(/^shop/, 'Edit').click();
    await tab.labelled('Requests per second').fill('500');
    await tab.press('Save role');
    await tab.sees('500 requests/s, 512 KiB in flight, 0 watches');
    expect((await client.admin.role('shop')).grants).toEqual([
      { prefix: 'shop/', access: 'readwrite' },
      { prefix: '/w==', prefix_encoding: 'base64', access: 'read' },
    ]);

    await inRow(/^shop/, 'Edit').click();
    await client.admin.putRole('shop', []);
    await tab.press('Save role');
    await tab.sees('The role has changed meanwhile');
    await tab.press('Back');
    await client.admin.putRole('temporary', [{ prefix: ' a b ', access: 'read' }]);
    await tab.press('Refresh');
    await tab.sees('\\x20a b\\x20');
    await inRow(/^temporary/, 'Edit').click();
    await client.admin.deleteRole('temporary');
    await tab.press('Save role');
    await tab.sees('The role has been deleted meanwhile');
    await expectAccessible();
    await tab.press('Back');
    await inRow(/^temporary/, 'Edit').waitFor({ state: 'detached' });
    await tab.press('New token');
    await tab.labelled('Name').fill('operator');
    for (const name of ['admin', 'shop']) await tab.page.getByRole('checkbox', { name }).check();
    await tab.labelled('Expires after').fill('90d');
    await tab.press('Create token', 'Copy');
    await tab.sees('Copied');
    await expectAccessible();
    const secret = await tab.page.evaluate<string>('navigator.clipboard.readText()');
    await tab.press('Done');
    await tab.labelled('Secret').waitFor({ state: 'detached' });

    await tab.press('Log out');
    await tab.logIn(secret);
    await tab.sees('in 90d');
    await inRow(/^shop/, 'Delete').click();
    await tab.sees('1 token: operator. You are logged in with one of them');
    await tab.press('Delete role');
    await inRow(/^shop/, 'Delete').waitFor({ state: 'detached' });
    await inRow(/^operator/, 'Revoke').click();
    await tab.sees('You will be locked out');
    await tab.sees('the last admin token');
    expect(tab.errors).toEqual([]);
    tab.provoked = /401/;
    await tab.press('Revoke and log out');
    await tab.sees('expired or was revoked');
  });

  it("shows each node's resources, and marks bad values and old versions", async () => {
    await visit('nodes');
    const resources = tab.labelled('Resources');
    const figures = /^n2 .*\d+\.\d+\.\d+ up .*\d% event loop .* MiB of .* p99 .*(in sync|ahead|behind)$/;
    await resources.getByRole('row', { name: figures }).waitFor();
    await tab.page.route(/\/v1\/cluster\/stats/, async (route) => {
      const response = await route.fetch();
      const stats: StatsView = await response.json();
      const nodes = stats.nodes.map((n) => (n.id === 'n2' ? { ...n, version: '0.0.9', clock_offset_ms: -3_000 } : n));
      await route.fulfill({ response, json: { ...stats, nodes } });
    });
    await tab.sees('different versions: 0.0.9 on n2');
    await resources.getByRole('row', { name: /^n2 Warning: 0\.0\.9 .* Critical: 3 s behind$/ }).waitFor();
    await expectAccessible();
    await tab.page.unrouteAll({ behavior: 'wait' });
  });

  it('stays compact with 100 nodes and 200 shards', async () => {
    const view = await client.admin.cluster();
    const nodes = Array.from({ length: 100 }, (_, i) => ({ ...view.nodes[0]!, id: `n${i + 1}` }));
    const shards = Array.from({ length: 200 }, (_, i) => {
      const members = view.shards[0]!.members.map((member, j) => ({ ...member, node: nodes[(i + j) % 100]!.id }));
      return { ...view.shards[0]!, id: `s${i + 1}`, members };
    });
    const message = 's1, s2, s3, s4, s5, s6, s7, s8 and 192 more are degraded';
    const json: ClusterView = { ...view, nodes, shards, findings: [findingOf('shard_degraded', message)] };
    await tab.page.route(/\/v1\/cluster(\?|$)/, async (route) =>
      route.fulfill({ response: await route.fetch(), json }),
    );
    await visit('overview');
    await tab.sees(message, 'Health');
    expect((await tab.page.getByRole('main').boundingBox())!.height).toBeLessThan(5_000);
    await expectAccessible();
    await tab.link('n99').click();
    expect((await tab.labelled('Node n99').boundingBox())!.y).toBeLessThan(300);
    await tab.page.unrouteAll({ behavior: 'wait' });
  });

  it("shows a snapshot transfer's bytes and time left", async () => {
    const transfer = { group: 's1', from: 'n1', to: 'n3', bytes: 2 ** 29, total_bytes: 2 ** 32, eta_ms: 42_000 };
    await tab.page.route(/\/v1\/cluster(\?|$)/, async (route) => {
      const response = await route.fetch();
      await route.fulfill({ response, json: { ...(await response.json()), snapshot_transfers: [transfer] } });
    });
    await visit('overview');
    await tab.sees('n1 is sending s1 to n3: 512 MiB of 4 GiB, 42 s left');
    await tab.page.unrouteAll({ behavior: 'wait' });
  });

  it('previews and runs a reshard from 2 to 4, then shows its receipts and the earlier map', async () => {
    await visit('resharding');
    await tab.labelled('Shards').fill('4');
    await tab.press('Preview');
    await tab.sees(/s[12] → s4/, 'Slot map');
    await tab.sees(/^Split off s2/);
    await expectAccessible();
    expect(await client.admin.plans()).toEqual([]);
    await tab.press('Start', 'Start resharding');
    await tab.button('s4 4,096').waitFor();
    await tab.labelled('Plan p1').getByRole('status').getByText('done').waitFor();
    await tab.press('Receipts');
    await tab.sees(/^match$/);
    await tab.labelled('Epoch').press('Home');
    await tab.button('s2 8,192').waitFor();
    expect(tab.page.url()).toContain('epoch=1');
  });

  it('shows a running plan on the overview, and pauses, resumes and cancels it', async () => {
    const { id } = await client.admin.move({ slots: '0-4000', to: 's2', maxRateBytes: 4_096 });
    await visit('');
    await client.get('bulk/1');
    await tab.sees(/of [\d,]+ slots moved/, `Plan ${id}`);
    await tab.sees(/^[\d.]+ \w+ to [\d.]+ \w+$/, `Plan ${id}`);
    await tab.sees(/\d m?s \(1 request\)/, `Plan ${id}`);
    await expectAccessible();
    await tab.link('View plan').click();
    await tab.press('Pause');
    await tab.sees('paused', `Plan ${id}`);
    await tab.press('Resume');
    await tab.sees('running', `Plan ${id}`);
    await tab.press('Cancel', 'Cancel plan');
    await tab.sees('cancelled', 'All plans');
  });

  it.each(['light', 'dark'] as const)(
    'has no accessibility finding on any page in the %s theme',
    async (colorScheme) => {
      await tab.page.emulateMedia({ colorScheme });
      await visit('');
      for (const name of PAGES) {
        await tab.link(name).press('Enter');
        await tab.page.getByRole('heading', { name, level: 1 }).waitFor();
        await expectAccessible();
      }
    },
  );

  it('transfers leadership and drains a node, each after a confirmation', async () => {
    await cluster.whenReady(await cluster.join('n4'));
    await visit('nodes');
    await tab.press('Transfer');
    const leader = await tab.labelled('New leader').inputValue();
    await expectAccessible();
    const [response] = await Promise.all([
      tab.page.waitForResponse(/transfer-leader/),
      tab.press('Transfer leadership'),
    ]);
    expect(await response.json()).toMatchObject({ id: 's1', leader });

    await tab.page.getByRole('row', { name: /^n4/ }).getByRole('button').click();
    await tab.page.keyboard.press('Escape');
    await tab.page.locator('dialog').waitFor({ state: 'detached' });
    expect((await client.admin.cluster()).nodes.at(-1)).toMatchObject({ id: 'n4', state: 'healthy' });
    // The focus is back on the button that opened the dialog.
    await tab.page.keyboard.press('Enter');
    await tab.press('Drain node');
    await tab.link('n4').first().waitFor({ state: 'detached' });
  });

  it('shows killed nodes go down and return, and loads without a quorum', async () => {
    // The overview polls for a running plan until it learns that the controller has no leader.
    tab.provoked = /503.*admin\/plans/;
    await visit('');
    await tab.sees('3 healthy nodes', 'Health');
    await cluster.kill(cluster.node('n3'));
    await tab.sees('n3 is down', 'Health');
    await cluster.kill(cluster.node('n2'));
    await tab.page.reload();
    await tab.sees('no leader and cannot serve', 'Health');
    await tab.sees('quorate recover', 'Health');
    await tab.sees('tolerates the failure of 0 nodes', 'Health');
    expect(await tab.labelled('n2: down').count()).toBe(4);
    await expectAccessible();
    await tab.link('Nodes').click();
    await tab.labelled('Resources').getByRole('row', { name: 'n3 Critical: Down' }).waitFor();
    await tab.link('Overview').click();
    for (const id of ['n2', 'n3']) cluster.startNode(cluster.node(id));
    await tab.sees('All 4 shards serve on 3 healthy nodes', 'Health');
  });

  it('needs no login on an embedded cluster, and points to another node when its own stops', async () => {
    const embedded = await startCluster();
    onTestFinished(() => embedded.close());
    await tab.page.goto(embedded.endpoints[0]!);
    await tab.sees('3 healthy nodes', 'Health');
    await tab.link('Roles and tokens').click();
    await tab.sees('Authentication is off');
    await tab.sees('No tokens');
    await tab.link('Overview').click();
    expect(tab.errors).toEqual([]);
    tab.provoked = /net::ERR_|503/;
    await embedded.stopNode('n1');
    await tab.page.getByRole('alert').getByRole('link', { name: 'n2' }).click();
    await tab.sees('n1 is down', 'Health');
  });
});
