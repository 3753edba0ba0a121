/** Entry point of the web console. See docs/operators/console.md. */
import { render } from 'preact';
import { initTheme } from './lib/theme.ts';
import { App } from './shell/app.tsx';

initTheme();
render(<App />, document.body);
