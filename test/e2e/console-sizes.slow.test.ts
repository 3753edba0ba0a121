/** Finds what uses the space with the web console, in Chromium on a real, secure cluster. */
import { describe, expect, it } from 'vitest';
import { HAS_CHROMIUM } from './support/browser.ts';
import { client, expectAccessible, tab, useConsole, visit } from './support/console-fixture.ts';

describe.skipIf(!HAS_CHROMIUM)("the console's page of sizes", () => {
  useConsole();
  const POLL = { timeout: 30_000 };
  const prefixes = () => tab.page.getByRole('cell').getByRole('link').allTextContents();

  it('shows the largest folder first, and leads to its subfolders and keys', async () => {
    await client.put('used/small/k', 'v');
    await client.put('used/large/inner/k', Buffer.alloc(5_000));
    await visit('sizes?prefix=used/');
    await expect.poll(prefixes, POLL).toEqual(['used/large/', 'used/small/']);
    await expectAccessible();
    await tab.link('used/large/').click();
    await expect.poll(prefixes, POLL).toEqual(['used/large/inner/']);
    await tab.link('1 key').click();
    await tab.link('inner/').click();
    await tab.link('k').waitFor();
  });
});
