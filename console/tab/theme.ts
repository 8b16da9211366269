/** Light or dark: as the system has it, until the user switches. */
const NAME = 'kvorum.theme';

export function applyTheme(): void {
  const chosen = localStorage.getItem(NAME);
  if (chosen !== null) document.documentElement.dataset['theme'] = chosen;
}

export function switchTheme(): void {
  const { dataset } = document.documentElement;
  const isDark =
    dataset['theme'] === undefined ? matchMedia('(prefers-color-scheme: dark)').matches : dataset['theme'] === 'dark';
  dataset['theme'] = isDark ? 'light' : 'dark';
  localStorage.setItem(NAME, dataset['theme']);
}
