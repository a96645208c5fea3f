// Package openapi checks that the HTTP API conforms to its OpenAPI document. The tests send
// requests to real nodes and validate each request and response against the document that the nodes
// serve. Separate tests in package http compare the document with the routes and Go types.
package openapi
