/** The cursors and the JSON forms of lists and watches. */
import { expect, test } from 'vitest';
import type { ListedPage } from '../../../src/kv/client/index.ts';
import { simulate } from './tapped-client.ts';

test('accepts every cursor that a list or a watch returns', { tags: 'slow' }, () =>
  simulate(async ({ client }) => {
    await client.txn().put('a', '1').put('b', '2').commit();
    const keys: string[] = [];
    let cursor: string | null = null;
    do {
      const page: ListedPage = await client.listPage({ pageSize: 1, cursor });
      keys.push(...page.items.map(({ key }) => `${key}`));
      cursor = page.cursor;
    } while (cursor !== null);
    for await (const { key } of client.list({ cursor })) keys.push(`${key}`);
    expect(keys).toEqual(['a', 'b', 'a', 'b']);
    for await (const event of client.watch({ prefix: '', initial: true, cursor })) {
      for await (const { type } of client.watch({ prefix: '', cursor: event.cursor })) if (type === 'synced') break;
      if (event.type === 'synced') break;
    }
  }),
);

test('parses the values of a list, and names a key that is not JSON', { tags: 'slow' }, () =>
  simulate(async ({ client }) => {
    await client.txn().putJson('j/a', [1]).putJson('j/b', null).put('text', 'hello').commit();
    const values: string[] = [];
    for await (const { value } of client.listJson({ prefix: 'j/', pageSize: 1, parse: String })) values.push(value);
    expect(values).toEqual(['1', 'null']);
    expect(await client.listPageJson({ limit: 1 })).toMatchObject({ items: [{ value: [1] }] });
    await expect(client.listPagesJson().next()).rejects.toThrow('the value of text is not JSON');
    expect(() => client.listJson({ keysOnly: true } as object)).toThrow('unknown option keysOnly');
  }),
);

test('parses the values of a watch, and does not report a replaced large value as null', { tags: 'slow' }, () =>
  simulate(async ({ client }) => {
    const events = client.watchJson({ key: 'k', parse: (json) => [json] });
    await events.next();
    for (const value of ['x'.repeat(5_000), 1, null]) await client.putJson('k', value);
    await client.delete('k');
    await client.put('k', 'hello');
    for (const event of [{ value: [1] }, { value: [null] }, { type: 'delete' }])
      expect((await events.next()).value).toMatchObject(event);
    await expect(events.next()).rejects.toThrow('the value of k is not JSON');
  }),
);

test('resumes a watch after a value that is not JSON, from the cursor of the error', () =>
  simulate(async ({ client }) => {
    const events = client.watchJson({ key: 'k' });
    await events.next();
    await client.put('k', 'oops');
    await client.putJson('k', 1);
    const { key, cursor } = await events.next().catch((error) => error);
    expect(String(key)).toBe('k');
    for await (const event of client.watchJson({ key: 'k', cursor }))
      if (event.type === 'put') return expect(event.value).toBe(1);
    expect.unreachable();
  }));
