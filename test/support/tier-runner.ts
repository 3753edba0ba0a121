/** Gives every test in a file named `*.slow.test.ts` the tag `slow`, so that one filter selects a tier. */
import { type RunnerTestFile, TestRunner } from 'vitest';

export default class TierRunner extends TestRunner {
  override onCollectStart(file: RunnerTestFile): void {
    super.onCollectStart(file);
    if (file.filepath.endsWith('.slow.test.ts')) file.tags = [...(file.tags ?? []), 'slow'];
  }
}
