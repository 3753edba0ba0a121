/**
 * Divides the tests into two tiers by the tag `slow`, which every test in a file named `*.slow.test.ts` gets.
 *
 * Vitest reports a test that `--tags-filter` excludes as skipped. This runner removes such tests instead, so that
 * "skipped" always means that a test should have run and could not.
 */
import { type RunnerTask, type RunnerTestFile, TestRunner } from 'vitest';

export default class TierRunner extends TestRunner {
  #file!: RunnerTestFile;

  override onCollectStart(file: RunnerTestFile): void {
    super.onCollectStart(file);
    this.#file = file;
    if (file.filepath.endsWith('.slow.test.ts')) file.tags = [...(file.tags ?? []), 'slow'];
  }

  override async importFile(path: string, source: 'collect' | 'setup'): Promise<void> {
    await super.importFile(path, source);
    if (source === 'setup') return;
    // Vitest's `onCollected` hook would be too late: the reporters have received the tests by then.
    const root = TestRunner.getCurrentSuite();
    const { tasks } = await root.collect(this.#file);
    root.tasks.splice(0, root.tasks.length, ...inTier(tasks));
  }
}

/** Removes the tests of the other tier, and the suites that had only such tests. */
function inTier(tasks: readonly RunnerTask[]): RunnerTask[] {
  return tasks.filter((task) => {
    if (task.type === 'test' || task.tasks.length === 0) return TestRunner.matchesTags(task.tags ?? []);
    task.tasks = inTier(task.tasks);
    return task.tasks.length > 0;
  });
}
