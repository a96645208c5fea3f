// Package dashboard tests the dashboard in headless Chromium against real nodes. Outside CI, the
// tests are skipped if Chromium is not installed. They run without the race detector because the
// code under test is JavaScript.
//
// The browser verifies certificates, so tests of secure clusters import their CA with certutil. If
// MUSTER_NGINX is set, the browser reaches all other nodes through nginx, with the configuration of
// docs/guides/load-balancer.md.
//
// To run the tests and save screenshots in bin/screenshots, use:
//
//	scripts/long.sh dashboard
package dashboard
