// Starts Debian's browsers, without the connections that they would make on their own.

import { existsSync } from "node:fs";
import { join } from "node:path";
import { chromium, firefox } from "playwright-core";

const inPath = (name) =>
  process.env.PATH.split(":").map((folder) => join(folder, name)).find(existsSync);

/** Playwright's profile turns updates and most reports off; these turn off the rest. */
const FIREFOX_PREFERENCES = {
  "app.normandy.enabled": false,
  "browser.newtab.preload": false,
  "browser.region.network.url": "",
  "browser.region.update.enabled": false,
  "browser.safebrowsing.provider.mozilla.updateURL": "",
  "browser.topsites.contile.enabled": false,
  "datareporting.healthreport.documentServerURI": "",
  "datareporting.usage.uploadEnabled": false,
  "dom.push.connection.enabled": false,
  "extensions.blocklist.enabled": false,
  "extensions.systemAddon.update.enabled": false,
  "extensions.webservice.discoverURL": "",
  "media.gmp-manager.url": "",
  "network.captive-portal-service.enabled": false,
  "network.sntp.pools": "",
  "network.trr.mode": 5,
  "services.settings.server": "data:,#remote-settings-dummy/v1",
  "telemetry.fog.test.localhost_port": -1,
  "toolkit.telemetry.server": "",
  "toolkit.telemetry.unified": false,
};

/** `hasScript` is for Firefox, which cannot turn JavaScript off for one window. */
export function launch(name, hasScript = true) {
  if (name === "chromium") {
    return chromium.launch({
      executablePath: process.env.CHROMIUM ?? inPath(name),
      args: ["--disable-gpu", "--disable-quic", "--disable-background-networking",
        "--disable-component-update", "--disable-sync", "--no-first-run"],
    });
  }
  // This channel speaks WebDriver BiDi, so it needs no Firefox with Playwright's patches.
  return firefox.launch({
    channel: "moz-firefox",
    executablePath: process.env.FIREFOX ?? inPath(name),
    firefoxUserPrefs: { ...FIREFOX_PREFERENCES, "javascript.enabled": hasScript },
    // A release of Firefox heeds `services.settings.server` only with this variable.
    env: { ...process.env, MOZ_REMOTE_SETTINGS_DEVTOOLS: "1" },
  });
}
