import org.apache.hc.client5.http.classic.methods.HttpGet;
import org.apache.hc.client5.http.impl.classic.*;

class Apache {
    public static void main(String[] args) throws Exception {
        var client = HttpClients.createDefault(); // replaced by the guide's line
        System.out.println(client.execute(new HttpGet(args[0]), new BasicHttpClientResponseHandler()));
    }
}
