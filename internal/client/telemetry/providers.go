package telemetry

import (
	"reflect"
	"strings"

	"go.opentelemetry.io/otel"
)

// HasGlobalProvider reports whether the application has set a global tracer or meter provider.
func HasGlobalProvider() bool {
	return !isPlaceholder(otel.GetTracerProvider()) || !isPlaceholder(otel.GetMeterProvider())
}

// isPlaceholder reports whether a provider is the one that OpenTelemetry returns until the
// application sets a global one. Only its type tells.
func isPlaceholder(provider any) bool {
	t := reflect.TypeOf(provider)
	return t.Kind() == reflect.Pointer && strings.HasPrefix(t.Elem().PkgPath(), "go.opentelemetry.io/otel/internal/")
}
