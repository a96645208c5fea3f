import java.net.URI;

class Connection {
    public static void main(String[] args) throws Exception {
        URI.create(args[0]).toURL().openConnection().getInputStream().transferTo(System.out);
        System.out.println();
    }
}
