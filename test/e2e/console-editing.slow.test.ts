/** The console's editors and dialogs lose no draft and no expiry, and show what they are about to change. */
import { describe, expect, it } from 'vitest';
import { HAS_CHROMIUM } from './support/browser.ts';
import { client, expectAccessible, tab, useConsole, visit } from './support/console-fixture.ts';

describe.skipIf(!HAS_CHROMIUM)('editing in the web console', () => {
  useConsole();
  const POLL = { timeout: 10_000 };
  const stored = async (key: string) => (await client.get(key))?.value.toString();
  const dialog = () => tab.page.locator('dialog');

  async function edit(key: string, token?: string): Promise<void> {
    tab.provoked = /40[134]/;
    await visit(`keys?key=${key}`, token);
    await tab.press('Edit');
  }

  /** Holds back the tab's writes until the returned function is called. */
  async function delayWrites(): Promise<() => void> {
    let release!: () => void;
    const released = new Promise<void>((resolve) => {
      release = resolve;
    });
    await tab.page.route(/\/v1\/(kv|admin)\//, async (route) => {
      if (route.request().method() !== 'GET') await released;
      await route.continue();
    });
    return release;
  }

  async function keepAndSave(): Promise<void> {
    await tab.sees('deleted or expired while you were editing');
    await tab.press('Keep my version', 'Save');
    await tab.button('Edit').waitFor();
  }

  describe('a key that is gone', () => {
    it('is created again with its TTL', async () => {
      await client.put('gone/ttl', 'old', { ttl: '90m' });
      await edit('gone/ttl');
      await tab.labelled('Value').fill('mine');
      await client.touch('gone/ttl', '1ms');
      await keepAndSave();
      expect((await client.get('gone/ttl'))?.expiresInMs).toBeGreaterThan(85 * 60_000);
      await tab.sees(/^in 1h (2[5-9]|30)m$/);
    });

    it('is created again with the TTL of its lease', async () => {
      const lease = await client.lease({ ttl: '5m' });
      await client.put('gone/leased', 'old', { lease });
      await edit('gone/leased');
      for (const text of ['1', '']) await tab.labelled('TTL').fill(text);
      await lease.revoke();
      await keepAndSave();
      expect((await client.get('gone/leased'))?.expiresInMs).toBeGreaterThan(4 * 60_000);
    });
  });

  describe('a write in flight', () => {
    it('cannot be discarded or typed over', async () => {
      await edit('bulk/1');
      await tab.labelled('Value').fill('mine');
      const release = await delayWrites();
      await tab.press('Save');
      expect(await tab.button('Discard').isDisabled()).toBe(true);
      expect(await tab.labelled('Value').isEditable()).toBe(false);
      release();
      await tab.button('Edit').waitFor();
      expect(await stored('bulk/1')).toBe('mine');
    });

    it('keeps its dialog open against Back and Escape', async () => {
      tab.provoked = /404/;
      await visit('keys?key=bulk/2');
      const release = await delayWrites();
      await tab.press('Delete', 'Delete key');
      expect(await tab.button('Back').isDisabled()).toBe(true);
      // A page cannot cancel a repeated Escape.
      for (let i = 0; i < 3; i++) await tab.page.keyboard.press('Escape');
      await tab.page.locator('dialog:modal').waitFor();
      release();
      await tab.sees('No key selected');
      expect(await dialog().count()).toBe(0);
    });

    it('is announced on leaving, and does not disturb the next editor', async () => {
      await visit('keys?prefix=late/&new=true');
      await tab.labelled('Key').fill('late/1');
      const release = await delayWrites();
      await tab.press('Save');
      const questions = tab.answer('accept');
      await tab.page.goto('/ui/#/keys?key=bulk/3');
      await tab.press('Edit');
      expect(questions).toEqual([expect.stringContaining('does not cancel')]);
      await tab.labelled('Value').fill('next');
      const later = tab.answer('dismiss');
      await Promise.all([tab.page.waitForEvent('requestfinished', (request) => request.method() === 'PUT'), release()]);
      await tab.link('Nodes').click();
      await expect.poll(() => later, POLL).toEqual(['Leave without saving your changes?']);
      expect(await tab.labelled('Value').inputValue()).toBe('next');
    });

    it('is not offered for discarding when its outcome is unknown', async () => {
      await edit('bulk/4');
      tab.provoked = /504/;
      const json = { code: 'outcome_unknown', detail: 'no response from the leader' };
      await tab.page.route(/\/v1\/kv\/bulk/, (route) =>
        route.request().method() === 'PUT' ? route.fulfill({ status: 504, json }) : route.continue(),
      );
      await tab.press('Save');
      await tab.sees('may still take effect');
      expect(await tab.button('Discard').count()).toBe(0);
      expect(await tab.page.locator(':focus').allTextContents()).toEqual(['Save']);
      await tab.press('Close');
      await tab.button('Edit').waitFor();
    });
  });

  describe('a draft', () => {
    it.each([
      ['Key', 'named'],
      ['Content type', 'text/csv'],
      ['TTL', '5m'],
    ])('with only its %s changed is not left without a question', async (label, text) => {
      await visit('keys?new=true');
      await tab.labelled(label).fill(text);
      const questions = tab.answer('dismiss');
      await tab.link('Nodes').click();
      await expect.poll(() => questions, POLL).toHaveLength(1);
      await tab.page.close({ runBeforeUnload: true });
      await expect.poll(() => questions[1], POLL).toBe('beforeunload');
      expect(await tab.labelled(label).inputValue()).toBe(text);
    });

    it('is dropped at logout only after a question', async () => {
      await edit('bulk/5');
      await tab.labelled('Value').fill('mine');
      const questions = tab.answer('dismiss');
      await tab.press('Log out');
      expect(questions).toHaveLength(1);
      expect(await tab.labelled('Value').inputValue()).toBe('mine');
      tab.answer('accept');
      await tab.press('Log out');
      await tab.sees('requires a token');
    });

    it.each(['New role', 'New token'])('in the dialog %s is not dropped by Escape or a reload', async (button) => {
      await visit('access');
      await tab.press(button);
      await tab.labelled('Name').fill('draft');
      const questions = tab.answer('dismiss');
      await tab.page.keyboard.press('Escape');
      await expect.poll(() => questions, POLL).toHaveLength(1);
      await tab.page.evaluate('location.reload()');
      await expect.poll(() => questions[1], POLL).toBe('beforeunload');
      expect(await tab.labelled('Name').inputValue()).toBe('draft');
      tab.answer('accept');
      await tab.page.keyboard.press('Escape');
      await dialog().waitFor({ state: 'detached' });
    });

    const newAdmin = () => client.admin.createToken({ name: 'editor', roles: ['admin'] });

    it('of a key outlasts a revoked token, and is saved with the next one', async () => {
      const { id, token } = await newAdmin();
      await edit('bulk/6', token);
      await tab.labelled('Value').fill('mine');
      await client.admin.revokeToken(id);
      await tab.sees('expired or was revoked');
      expect(await tab.labelled('Value').inputValue()).toBe('mine');
      await expectAccessible();
      await tab.logIn((await newAdmin()).token);
      await tab.press('Save');
      await tab.button('Edit').waitFor();
      expect(await stored('bulk/6')).toBe('mine');
    });

    it('of a role outlasts a revoked token, until it is discarded', async () => {
      tab.provoked = /401/;
      const { id, token } = await newAdmin();
      await visit('access', token);
      await tab.press('New role');
      await tab.labelled('Name').fill('draft');
      await client.admin.revokeToken(id);
      await tab.sees('expired or was revoked', 'New role');
      expect(await tab.labelled('Name').inputValue()).toBe('draft');
      await tab.press('Back');
      await tab.sees('requires a token');
    });

    it("outlasts the loss of the token's last grant", async () => {
      await client.admin.putRole('writer', [{ prefix: 'bulk/', access: 'readwrite' }]);
      await edit('bulk/7', (await client.admin.createToken({ name: 'writer', roles: ['writer'] })).token);
      await tab.labelled('Value').fill('mine');
      await client.admin.deleteRole('writer');
      await tab.link('Locks').waitFor({ state: 'detached' });
      expect(await tab.labelled('Value').inputValue()).toBe('mine');
      await tab.press('Discard');
      await tab.sees('may not read the keys');
    });
  });

  it('shows the spaces of a name in the list, the folders and the delete dialog, also after a link', async () => {
    for (const name of ['a b', 'a  b', 'a b ', 'a\u00a0b']) await client.put(`space/ x/${name}`, '');
    await visit(`keys?key=${encodeURIComponent('space/ x/a b ')}`);
    await tab.press('Delete');
    expect(await dialog().locator('code').textContent()).toBe('space/ x/a b\\x20');
    await tab.press('Back');
    await expect
      .poll(() => tab.page.getByRole('listitem').allTextContents(), POLL)
      .toEqual(['a\\x20\\x20b', 'a b', 'a b\\x20', 'a\\xc2\\xa0b']);
    expect(await tab.labelled('Folders').getByRole('link').last().textContent()).toBe('\\x20x/');
  });

  it("shows the spaces of a token's name", async () => {
    await client.admin.createToken({ name: 'night  job', roles: ['monitor'] });
    await visit('access');
    await tab.page
      .getByRole('row', { name: /^night/ })
      .getByRole('button')
      .click();
    expect(await dialog().getByRole('heading').textContent()).toBe('Revoke the token night\\x20\\x20job?');
  });

  it('keeps a small count current', async () => {
    for (const key of ['few/1', 'few/2']) await client.put(key, '');
    await visit('keys?prefix=few/');
    await tab.press('Count');
    await tab.button('2 keys').waitFor();
    await client.delete('few/1');
    await tab.button('1 key').waitFor();
  });

  it('repeats a large count after a create and a delete, and shows its age', async () => {
    tab.provoked = /404/;
    await Promise.all(Array.from({ length: 1_001 }, (_, i) => client.put(`many/${i}`, '')));
    await visit('keys?prefix=many/');
    await tab.press('Count', 'New key');
    await tab.button('1,001 keys').waitFor();
    await tab.labelled('Key').fill('many/new');
    await tab.press('Save');
    await tab.button('1,002 keys').waitFor();
    await tab.press('Delete', 'Delete key');
    await tab.button('1,001 keys').waitFor();
    await tab.sees(/^Counted /);
  });
});
