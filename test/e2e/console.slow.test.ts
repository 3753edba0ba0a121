/** The main path of the web console in Chromium: logging in, the overview, and editing a key. */
import { describe, expect, it } from 'vitest';
import { HAS_CHROMIUM } from './support/browser.ts';
import { client, cluster, expectAccessible, tab, useConsole, visit } from './support/console-fixture.ts';

describe.skipIf(!HAS_CHROMIUM)('the web console', () => {
  useConsole();

  it('rejects a wrong token, keeps a right one across a reload, and logs out', async () => {
    tab.provoked = /401.*whoami/;
    await visit('', 'a-token-that-nobody-issued');
    await tab.page.getByRole('alert').waitFor();
    await expectAccessible();
    await tab.logIn(cluster.access.token!);
    await tab.sees('All 2 shards serve on 3 healthy nodes');
    await tab.page.reload();
    await tab.press('Log out');
    await tab.page.reload();
    await tab.sees('requires a token');
  });

  it('creates a key, follows its changes, edits it without losing its TTL, and deletes it', async () => {
    tab.provoked = /404.*app\/config/;
    await visit('keys');
    await tab.press('New key');
    // The form appears on a later event than the click, and keystrokes before that are lost.
    await tab.labelled('Key').and(tab.page.locator(':focus')).waitFor();
    await tab.page.keyboard.type('app/config');
    await tab.labelled('Value').fill('1');
    await tab.labelled('TTL').fill('1h');
    await tab.press('Save');
    await tab.sees('in 60m');
    await client.incr('app/config', 123_455);
    await tab.sees('123456');
    await tab.press('Edit');
    await tab.labelled('Value').fill('{"on":true}');
    await tab.press('Save');
    await tab.sees('"on": true');
    await expectAccessible();
    expect(await client.getJson('app/config')).toMatchObject({ value: { on: true }, expiresInMs: expect.any(Number) });
    await tab.press('Delete', 'Delete key');
    await tab.sees('No keys with this prefix');
  });
});
