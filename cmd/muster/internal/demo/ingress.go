package demo

import (
	"context"
	_ "embed"
	"errors"
	"net"
	"net/http"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/proxy"
)

// shopPage is what storefront shows to a browser.
//
//go:embed shop_page.html
var shopPage []byte

func serveShopPage(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, _ = w.Write(shopPage)
}

// StartIngress runs a proxy with an ingress port for storefront, until stop is called. nodes are URLs.
func StartIngress(ctx context.Context, nodes []string, port *net.TCPListener) (stop func(), err error) {
	// With a transport, the SDK does not take the TLS files of the user's own cluster from the environment.
	config := sampleConfig(nodes)
	config.Caller = "edge"
	config.Transport = new(http.Transport)
	sdk, err := client.New(config)
	if err != nil {
		return nil, err
	}
	running, err := proxy.Start(proxy.Config{Client: sdk, Ingress: map[*net.TCPListener]string{port: "storefront"}})
	if err != nil {
		return nil, errors.Join(err, sdk.Close())
	}
	return func() {
		closing, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_ = running.Close(closing)
		_ = sdk.Close()
	}, nil
}
