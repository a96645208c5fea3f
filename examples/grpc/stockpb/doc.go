// Package stockpb contains the code that is generated from stock.proto. To generate it again,
// install protoc, protoc-gen-go and protoc-gen-go-grpc, and run go generate.
package stockpb

//go:generate protoc --go_out=paths=source_relative:. --go-grpc_out=paths=source_relative:. stock.proto
