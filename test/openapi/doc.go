// Package openapi validates the requests to real nodes, and their responses, against the OpenAPI document that the
// nodes serve. The tests of package http compare the document with the routes and the types.
package openapi
