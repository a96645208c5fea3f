package api

import _ "embed" // for OpenAPI

// OpenAPI is the description of the API in openapi.yaml. Callers must not modify it.
//
// The document is written by hand. The tests of package http compare it with the router and with
// the types of this package, and test/openapi compares it with the responses of real nodes.
//
//go:embed openapi.yaml
var OpenAPI []byte
