/** Entry point of the web console. See docs/operators/console.md. */
import { render } from 'preact';
import { initTheme } from './lib/theme.js';
import { App } from './shell/app.js';

initTheme();
render(<App />, document.body);
