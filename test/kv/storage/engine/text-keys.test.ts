/** Reading keys as text must give the same keys as reading them as bytes, whatever the keys and bounds are. */
import { expect, it, onTestFinished } from 'vitest';
import { openLevelEngines } from '../../../../src/kv/storage/engine/index.js';
import { temporaryDirectory } from '../../../support/temporary-directory.js';

const TEXT = ['a', 'a\0', 'aé', 'b😀', 'c\ufffd', '\ufeffe'].map((key) => Buffer.from(key));
/** A truncated sequence, an overlong one, a surrogate and an invalid byte. */
const BINARY = ['64c3', '64c080', '64eda080', '64ff'].map((key) => Buffer.from(key, 'hex'));
const KEYS = [...TEXT, ...BINARY].sort(Buffer.compare);
const value = Buffer.of(1);

it.each([false, true])('reads text and binary keys from a snapshot (written since: %s)', async (isWritten) => {
  const engine = await (await openLevelEngines({ directory: temporaryDirectory() })).open('shard');
  onTestFinished(() => engine.close());
  await engine.write(KEYS.map((key) => ({ key, value })));
  for (const gte of [...KEYS, Buffer.from('61c3', 'hex')]) {
    for (const limit of [1, 100]) {
      const snapshot = engine.snapshot(true);
      if (isWritten) await engine.write([{ key: Buffer.of(1), value }]);
      const rows = await snapshot.range({ gte, lt: Buffer.of(0xfe), limit, value, hasTextKeys: true });
      await snapshot.close();
      expect(rows.map(({ key }) => key)).toEqual(KEYS.filter((key) => key.compare(gte) >= 0).slice(0, limit));
    }
  }
});
