/** Checks that a test catches a mutant. */
import { createVitest, type Vite } from 'vitest/node';
import { isCrash, mutatedFile, ROOT, type TestedMutant } from './mutant.ts';

/** Runs the tests that have the title, and returns their errors. Throws if none ran, as after a failed import. */
async function errorsOf([file, title]: TestedMutant['test'], plugins: Vite.Plugin[]): Promise<string[]> {
  // The cache is keyed by the file on disk, so it would hide the mutant or leak it into later runs.
  const fsModuleCache = plugins.length === 0;
  const options = { root: ROOT, watch: false, reporters: [{}], testNamePattern: RegExp.escape(title), fsModuleCache };
  // The default mode divides the files into projects, which would not get the plugins.
  const vitest = await createVitest('test', { ...options, mode: 'mutant' }, { plugins });
  const { testModules } = await vitest.start([file]).finally(() => vitest.close());
  const results = testModules.flatMap(({ children }) => [...children.allTests()]).map((test) => test.result());
  if (!results.some(({ state }) => state === 'passed' || state === 'failed')) throw new Error('the test did not run');
  return results.flatMap(({ errors = [] }) => errors.map(({ name, message }) => `${name}: ${message.split('\n')[0]}`));
}

/** Returns a description of the failure that catches the mutant. Throws with the reason if there is none. */
export async function catchByTest(mutant: TestedMutant): Promise<string> {
  const { path, contents } = mutatedFile(mutant);
  const [error] = await errorsOf(mutant.test, [{ name: mutant.name, load: (id) => (id === path ? contents : null) }]);
  if (error === undefined) throw new Error(`the test passes (${mutant.property})`);
  if (isCrash(error)) throw new Error(`the test only crashed; check the snippet: ${error}`);
  const [unmutated] = await errorsOf(mutant.test, []);
  if (unmutated !== undefined) throw new Error(`the test also fails without the mutant: ${unmutated}`);
  return `${mutant.test[0]} with ${error}`;
}
