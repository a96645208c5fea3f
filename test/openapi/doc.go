// Package openapi validates requests to real nodes, and their responses, against the OpenAPI
// document that the nodes serve. The tests in package http separately compare the document with the
// routes and Go types.
package openapi
