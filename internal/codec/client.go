package codec

import (
	"google.golang.org/protobuf/encoding/protowire"
)

// Client tells who sent a request.
type Client struct {
	Address   string // the IP address
	UserAgent string // what the client says about itself
}

const (
	clientAddress   protowire.Number = 1
	clientUserAgent protowire.Number = 2
)

// AppendClient appends a client to b as a field with the given number, unless the client is zero.
func AppendClient(b []byte, number protowire.Number, c Client) []byte {
	if c == (Client{}) {
		return b
	}
	start := len(b)
	b = AppendText(b, clientAddress, c.Address)
	return EndMessage(AppendText(b, clientUserAgent, c.UserAgent), start, number)
}

// DecodeClient decodes the value of the field that [AppendClient] has appended.
func DecodeClient(b []byte) (Client, error) {
	var c Client
	err := Decode(b, c.DecodeField)
	return c, err
}

// DecodeField decodes one field of a client, for [Field.Message].
func (c *Client) DecodeField(f Field) error {
	switch f.Number {
	case clientAddress:
		return DecodeText(f, "address", &c.Address)
	case clientUserAgent:
		return DecodeText(f, "user_agent", &c.UserAgent)
	}
	return nil
}
