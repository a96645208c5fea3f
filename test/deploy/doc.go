// Package deploy tests the Helm chart, the Kubernetes sync and the Compose file without a container
// engine. It also runs the recipes in the release guide (TestRecipes), and units under a real systemd
// (TestSystemd).
//
// The tests use the real Helm, Docker Compose and Kubernetes control plane binaries, with fakes for
// the container engine, the kubelet, kube-proxy and the DNS servers. They require Linux, root, and
// the tools installed by scripts/install-tools.sh.
package deploy
