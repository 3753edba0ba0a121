/** Hooks for browser events, timers and user actions. */
import { useEffect, useState } from 'preact/hooks';

/** Returns the result of `read`, and renders again after each event of the given type. */
export function useBrowserState<T>(target: EventTarget, event: string, read: () => T): T {
  const [value, setValue] = useState(read);
  useEffect(() => {
    const update = () => setValue(read());
    update();
    target.addEventListener(event, update);
    return () => target.removeEventListener(event, update);
  }, [target, event, read]);
  return value;
}

const isVisible = () => !document.hidden;

/** A hidden tab makes no requests: they would load the cluster, and use up the browser's six connections per host. */
export const useVisible = (): boolean => useBrowserState(document, 'visibilitychange', isVisible);

/** Returns the wall time in milliseconds, and renders again every second. */
export function useNow(): number {
  const [, setTick] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => setTick((tick) => tick + 1), 1_000);
    return () => clearInterval(timer);
  }, []);
  return Date.now();
}

/** Tracks work that the user starts. `run` never rejects, and does nothing while earlier work is pending. */
export function useAction() {
  const [state, setState] = useState<{ pending: boolean; error?: Error }>({ pending: false });
  async function run(work: () => Promise<unknown>): Promise<void> {
    if (state.pending) return;
    setState({ pending: true });
    try {
      await work();
      setState({ pending: false });
    } catch (error) {
      setState({ pending: false, error: error as Error });
    }
  }
  return { ...state, run, clearError: () => setState(({ pending }) => ({ pending })) };
}
