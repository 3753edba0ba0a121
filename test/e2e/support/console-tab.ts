/** A browser tab on the web console, operated by roles and labels as a user would. */
import { AxeBuilder } from '@axe-core/playwright';
import type { Browser, Locator, Page } from 'playwright-core';

export class ConsoleTab {
  readonly page: Page;
  /** Uncaught exceptions and logged errors, which include policy violations and failed requests. */
  readonly errors: string[] = [];
  /** Matches the errors that a test provokes. Any other error fails the test. */
  provoked: RegExp | null = null;

  private constructor(page: Page) {
    this.page = page;
    page.on('pageerror', (error) => this.errors.push(String(error)));
    page.on('console', (line) => line.type() === 'error' && this.errors.push(`${line.text()} ${line.location().url}`));
  }

  static async open(browser: Browser, baseURL: string): Promise<ConsoleTab> {
    const context = await browser.newContext({ baseURL, ignoreHTTPSErrors: true });
    return new ConsoleTab(await context.newPage());
  }

  button(name: string): Locator {
    return this.page.getByRole('button', { name, exact: true });
  }

  link(name: string): Locator {
    return this.page.getByRole('link', { name, exact: true });
  }

  /** Returns the field, card or other element with this accessible name. */
  labelled(name: string): Locator {
    return this.page.getByLabel(name, { exact: true });
  }

  async press(...buttons: string[]): Promise<void> {
    for (const name of buttons) await this.button(name).first().click();
  }

  /** Waits until the text is visible, optionally within the element with the given label. */
  sees(text: string | RegExp, within?: string): Promise<void> {
    return (within === undefined ? this.page : this.labelled(within)).getByText(text).first().waitFor();
  }

  /** Uses only the keyboard. */
  async logIn(token: string): Promise<void> {
    await this.labelled('Token').fill(token);
    await this.page.keyboard.press('Enter');
  }

  /** Answers the browser's questions with `choice`. Returns their texts, or `beforeunload`, as they appear. */
  answer(choice: 'accept' | 'dismiss'): string[] {
    const questions: string[] = [];
    this.page.removeAllListeners('dialog').on('dialog', (question) => {
      questions.push(question.message() || question.type());
      void question[choice]();
    });
    return questions;
  }

  /** Waits until the page has loaded its data. */
  async loaded(): Promise<void> {
    await this.page
      .getByLabel(/^Loading/)
      .first()
      .waitFor({ state: 'detached' });
  }

  /** Returns the start of the text of each part of the page that is too narrow for its contents. */
  cutOff(): Promise<string[]> {
    return this.page
      .locator('html, .card, dialog, .scrollable:has(.table)')
      .evaluateAll((parts) =>
        parts.filter((part) => part.scrollWidth > part.clientWidth).map((part) => part.textContent.slice(0, 60)),
      );
  }

  /** Returns the findings of axe, of any impact, once the page has loaded its data. */
  async accessibilityFindings(): Promise<string[]> {
    await this.loaded();
    // The legacy mode saves opening a second page, and differs only for frames.
    const { violations } = await new AxeBuilder({ page: this.page }).setLegacyMode().analyze();
    return violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`));
  }
}
