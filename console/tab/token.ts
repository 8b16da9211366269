/**
 * Keeps the access token: for this tab, or on this device if the user wants that. `kvorum console`
 * passes it behind `#`, where it reaches neither the server nor its logs.
 */

const NAME = 'kvorum.token';

/** Returns the token in the address, which is removed there, or the one that was kept. */
export function storedToken(): string | null {
  const given = /^#token=([^&]+)$/u.exec(location.hash)?.[1];
  if (given !== undefined) {
    history.replaceState(null, '', `${location.pathname}${location.search}#/`);
    const token = decodeURIComponent(given);
    keepToken(token, false);
    return token;
  }
  return read(sessionStorage) ?? read(localStorage);
}

export function keepToken(token: string, onDevice: boolean): void {
  sessionStorage.setItem(NAME, token);
  if (onDevice) localStorage.setItem(NAME, token);
}

export function hasToken(): boolean {
  return (read(sessionStorage) ?? read(localStorage)) !== null;
}

export function forgetToken(): void {
  sessionStorage.removeItem(NAME);
  localStorage.removeItem(NAME);
}

function read(storage: Storage): string | null {
  return storage.getItem(NAME);
}
