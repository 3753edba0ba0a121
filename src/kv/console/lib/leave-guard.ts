/** Asks the user before a draft is dropped, or before a write in flight is left unobserved. */
import { useLayoutEffect, useRef } from 'preact/hooks';
import { useBrowserState } from './hooks.ts';

/** The question of each form that must not be left silently, by the identity of the form. */
const questions = new Map<object, string>();

function setQuestion(form: object, question: string | null): void {
  if (question === null) questions.delete(form);
  else questions.set(form, question);
  dispatchEvent(new Event('guardchange'));
}

/**
 * Unless `question` is null, the user must confirm it to change the view, log out, reload or close the tab. Returns a
 * function that ends this guard at once, for a form that navigates after it has been saved or discarded.
 */
export function useLeaveGuard(question: string | null): () => void {
  const form = useRef({ finished: false }).current;
  useLayoutEffect(() => {
    if (!form.finished) setQuestion(form, question);
    return () => setQuestion(form, null);
  }, [question]);
  return () => {
    form.finished = true;
    setQuestion(form, null);
  };
}

const isGuarded = (): boolean => questions.size > 0;

/** True while a form has a draft or a write in flight. The console must not replace the page then. */
export const useGuarded = (): boolean => useBrowserState(window, 'guardchange', isGuarded);

/** Returns true if nothing is guarded, or if the user agrees to leave. */
export const confirmLeaving = (): boolean => [...new Set(questions.values())].every((question) => confirm(question));

addEventListener('beforeunload', (event) => {
  if (isGuarded()) event.preventDefault();
});
// This event cannot be cancelled, so the URL is restored before the later listener of `useRoute` reads it.
addEventListener('hashchange', ({ oldURL }) => {
  if (!confirmLeaving()) history.pushState(null, '', oldURL);
});
