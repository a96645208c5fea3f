// These properties let the program build without packages from the network.
#:property PublishAot=false
#:property UseAppHost=false

Console.WriteLine(await new HttpClient().GetStringAsync(args[0]));
