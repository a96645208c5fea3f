import okhttp3.*;

class OkHttp {
    public static void main(String[] args) throws Exception {
        var request = new Request.Builder().url(args[0]).build();
        System.out.println(new OkHttpClient().newCall(request).execute().body().string());
    }
}
