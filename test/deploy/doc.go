// Package deploy tests the Helm chart, the sync from Kubernetes and the compose file without a container engine.
// It also runs the recipes of the release guide; see TestRecipes.
//
// Helm, Docker Compose and the control plane of Kubernetes are the real binaries. The tests replace the container
// engine, the kubelet, kube-proxy and the name servers. They need Linux, root, and the tools that
// scripts/install-tools.sh installs.
package deploy
