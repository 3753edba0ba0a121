import { expect, it, vi } from 'vitest';
import { parse } from 'yaml';
import { printWithLists, SpooledList } from '../../../../src/kv/cli/common/long-lists.ts';

it.each([
  ['json', 1_100, JSON.parse],
  ['yaml', 2, (text: string) => parse(text)],
] as const)('prints %s with a list of %i large elements', async (format, length, decode) => {
  const values = Array.from({ length }, (_, i) => ({ key: `${i}\n\u2028\x7f"é`.padEnd(8_000, 'x') }));
  const long = new SpooledList();
  for (const value of values) long.add(value);
  const write = vi.spyOn(process.stdout, 'write').mockReturnValue(true);
  await printWithLists(format, { length }, { empty: new SpooledList(), long });
  const text = write.mock.calls.map(([chunk]) => chunk).join('');
  write.mockRestore();
  expect(decode(text)).toEqual({ length, empty: [], long: values });
});
