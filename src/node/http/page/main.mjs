// Starts the page. mod.rs describes the modules.

import { startAccess } from "./access.mjs";
import { startCluster } from "./cluster.mjs";
import { closeUnlessKept, startEditor } from "./editor.mjs";
import { startHistory } from "./history.mjs";
import { startKeys } from "./keys.mjs";
import { own, startLogin } from "./login.mjs";
import { on } from "./poll.mjs";
import { startPrefixes } from "./prefixes.mjs";
import { folderLink, replaceRoute, startRoute } from "./route.mjs";

startLogin();
startCluster();
startKeys();
startPrefixes();
startEditor();
startHistory();
startAccess();

on("rights", () => {
  if (!location.hash && !own?.may_monitor) replaceRoute(folderLink(""));
});
startRoute(closeUnlessKept);
