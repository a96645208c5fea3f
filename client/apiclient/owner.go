package apiclient

// Owner lets a command share the API client of its SDK client, and with it the connections and the
// knowledge of which nodes work. The SDK is public and can't return a [Client] itself, so it embeds an
// Owner, which has no exported methods.
type Owner struct{ client *Client }

// Owning returns the [Owner] of a client.
func Owning(c *Client) Owner { return Owner{c} }

// Of returns the client of a value that embeds an [Owner].
func Of(owner interface{ ownedClient() *Client }) *Client { return owner.ownedClient() }

func (o Owner) ownedClient() *Client { return o.client }
