// Package ui contains the dashboard, which consists of HTML, CSS and JavaScript modules and
// requires no build step. The dashboard fetches all of its data from the public HTTP API of the
// node that served it. See docs/reference/dashboard.md for a description of the views.
//
// This package is part of the Muster server. It is not a stable API.
package ui

import (
	"cmp"
	"embed"
	"path"
)

// ContentSecurityPolicy must be sent with each file. It allows nothing from other hosts, no inline
// scripts or styles, no HTML from strings and no frame around the page, because the page shows text
// that any client can register.
const ContentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; " +
	"connect-src 'self'; img-src 'self'; base-uri 'none'; form-action 'none'; " +
	"frame-ancestors 'none'; require-trusted-types-for 'script'"

//go:embed static
var static embed.FS

// contentTypes replaces package mime, whose results depend on the machine.
// Browsers refuse a module with a wrong type.
var contentTypes = map[string]string{
	".html": "text/html; charset=utf-8",
	".css":  "text/css; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".svg":  "image/svg+xml",
}

// File returns a file of the dashboard, or false if there is none with the name.
// The empty name is the page itself.
func File(name string) (content []byte, contentType string, ok bool) {
	name = cmp.Or(name, "index.html")
	content, err := static.ReadFile("static/" + name)
	return content, contentTypes[path.Ext(name)], err == nil
}
